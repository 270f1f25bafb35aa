import { convertToModelMessages, isStepCount, safeValidateUIMessages, streamText, toUIMessageStream } from "ai";
import { after } from "next/server";
import { startRun, stopRun } from "rollcall-client/ai";
import { isName, loadChat, saveChat } from "@/lib/database";
import { model, tools } from "@/lib/model";
import { api } from "@/lib/rollcall";
import { signedIn } from "@/lib/session";

/** On a serverless host, the longest time that an answer may take, in seconds. */
export const maxDuration = 300;

export const POST = signedIn(async (user, request) => {
  const { id, messages } = Object(await request.json().catch(() => undefined));
  if (!isName(id) || !(await safeValidateUIMessages({ messages })).success) return new Response("The request is invalid.", { status: 400 });
  const prompt = await convertToModelMessages(messages, { ignoreIncompleteToolCalls: true });

  const run = await startRun(api(), `chats/${user}/${id}`, { messages }).catch((error) => (error.code === "conflict" ? null : Promise.reject(error)));
  if (!run) return new Response("Another answer is still being written.", { status: 409 });
  await saveChat(user, id, messages);
  const { stream } = streamText({ model, tools, messages: prompt, stopWhen: isStepCount(5), abortSignal: run.signal });
  after(run.pipe(toUIMessageStream({ stream }), { onEnd: (end) => saveChat(user, id, end.messages) }));
  return Response.json(run);
});

export const DELETE = signedIn(async (user, request) => {
  const query = new URL(request.url).searchParams;
  if (!isName(query.get("id"))) return new Response("The request is invalid.", { status: 400 });
  return Response.json(await stopRun(api(), `chats/${user}/${query.get("id")}`, query.get("runId")));
});

export const GET = signedIn(async (user, request) => Response.json(await loadChat(user, new URL(request.url).searchParams.get("id") ?? "")));
