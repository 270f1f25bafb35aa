// A stand-in for the application's database: one JSON file for each user, session and conversation.

import { link, mkdir, readFile, readdir, rename, rm, stat, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { UIMessage } from "ai";
import { notFound } from "next/navigation";

export const isName = (name: unknown): name is string => typeof name === "string" && /^[a-z0-9-]{1,40}$/.test(name);

function pathOf(key: string[]) {
  if (!key.every(isName)) notFound();
  return join(/* turbopackIgnore: true */ process.env.EXAMPLE_DATABASE!, ...key);
}

const absent = (error: NodeJS.ErrnoException) => (error.code === "ENOENT" ? undefined : Promise.reject(error));

export async function read<Value>(key: string[]): Promise<Value | undefined> {
  return readFile(pathOf(key), "utf8").then(JSON.parse, absent);
}

/** Readers see the old value or the new one. With `isNew`, an existing value stays. */
export async function write(key: string[], value: unknown, { isNew = false } = {}) {
  const path = pathOf(key);
  const draft = `${path}.${crypto.randomUUID()}`;
  await mkdir(dirname(path), { recursive: true });
  await writeFile(draft, JSON.stringify(value));
  if (!isNew) return rename(draft, path);
  await link(draft, path).catch((error) => error.code === "EEXIST" || Promise.reject(error));
  await rm(draft);
}

export const remove = (key: string[]) => rm(pathOf(key), { force: true });

export const loadChat = async (user: string, id: string) => (await read<UIMessage[]>(["chats", user, id])) ?? [];
export const saveChat = (user: string, id: string, messages: UIMessage[]) => write(["chats", user, id], messages);

/** The user's conversations, most recently changed first. */
export async function listChats(user: string) {
  const ids = ((await readdir(pathOf(["chats", user])).catch(absent)) ?? []).filter(isName);
  const chats = await Promise.all(
    ids.map(async (id) => ({
      id,
      title: (await loadChat(user, id))[0]?.parts.find((part) => part.type === "text")?.text.slice(0, 80),
      changed: (await stat(pathOf(["chats", user, id]))).mtimeMs,
    })),
  );
  return chats.sort((a, b) => b.changed - a.changed);
}
