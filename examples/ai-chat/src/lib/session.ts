// A stand-in for the application's login: passwords, and sessions in a cookie.

import { scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";
import { cookies } from "next/headers";
import { redirect } from "next/navigation";
import { isName, read, remove, write } from "./database";

const COOKIE = "ai-chat-session";
const hashOf = (password: string, salt: string) => promisify(scrypt)(password, salt, 32) as Promise<Buffer>;

export async function currentUser() {
  const session = (await cookies()).get(COOKIE)?.value;
  return isName(session) ? read<string>(["sessions", session]) : undefined;
}

export const requireUser = async () => (await currentUser()) ?? redirect("/login");

/** Makes a route that only signed-in users can call. */
export function signedIn(handle: (user: string, request: Request) => Promise<Response>) {
  return async (request: Request) => {
    const user = await currentUser();
    return user ? handle(user, request) : new Response("Sign in again.", { status: 401 });
  };
}

/** The first use of a name creates its account. Returns whether the password is right. */
export async function signIn(name: string, password: string) {
  const salt = crypto.randomUUID();
  await write(["users", name], { salt, hash: (await hashOf(password, salt)).toString("hex") }, { isNew: true });
  const account = (await read<{ salt: string; hash: string }>(["users", name]))!;
  if (!timingSafeEqual(await hashOf(password, account.salt), Buffer.from(account.hash, "hex"))) return false;
  const session = crypto.randomUUID();
  await write(["sessions", session], name);
  (await cookies()).set(COOKIE, session, { httpOnly: true, sameSite: "lax" });
  return true;
}

export async function signOut() {
  const session = (await cookies()).get(COOKIE)?.value;
  if (isName(session)) await remove(["sessions", session]);
  (await cookies()).delete(COOKIE);
}
