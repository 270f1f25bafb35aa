// Converts between the AI SDK's messages and its chunks.

import { readUIMessageStream } from "ai";

/** @import { UIMessage, UIMessageChunk } from "ai" */
/** @import { Chunk } from "./log.js" */

/**
 * Builds an answer as `useChat` does.
 * @param {Chunk[]} chunks
 * @param {UIMessage} [prompt] An assistant's message is continued.
 */
export async function toMessage(chunks, prompt) {
  /** @type {ReadableStream<UIMessageChunk>} */
  const stream = new ReadableStream({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(/** @type {UIMessageChunk} */ (chunk));
      controller.close();
    },
  });
  const message = prompt?.role === "assistant" && prompt.id === chunks[0]?.messageId ? structuredClone(prompt) : undefined;
  let answer;
  for await (const snapshot of readUIMessageStream({ message, stream, terminateOnError: true })) answer = snapshot;
  return answer;
}

/**
 * Returns the chunks that rebuild a message. A chat replays a run from an empty message, even if the run continues an
 * earlier one after a tool result or an approval.
 * @param {UIMessage} message
 * @returns {Chunk[]}
 */
export function toChunks({ id, metadata, parts }) {
  return [{ type: "start", messageId: id, messageMetadata: metadata }, ...parts.flatMap(partChunks)];
}

/**
 * @param {Chunk} part
 * @param {number} index
 * @returns {Chunk[]}
 */
function partChunks(part, index) {
  const { type, text, state, id = `earlier-${index}`, ...others } = part;
  if (type === "step-start") return [{ type: "start-step" }];
  if ("toolCallId" in part) return toolChunks(part);
  if (type !== "text" && type !== "reasoning") return [structuredClone(part)];
  const end = state === "streaming" ? [] : [{ ...others, type: `${type}-end`, id }];
  return [{ ...others, type: `${type}-start`, id }, { type: `${type}-delta`, id, delta: text }, ...end];
}

/**
 * @param {Chunk} part
 * @returns {Chunk[]}
 */
function toolChunks(part) {
  const { toolCallId, state, input, approval, title, toolMetadata, providerExecuted } = part;
  const dynamic = part.type === "dynamic-tool";
  const toolName = dynamic ? part.toolName : part.type.slice("tool-".length);
  const call = { toolCallId, toolName, dynamic, title, toolMetadata, providerExecuted, providerMetadata: part.callProviderMetadata };
  if (state === "input-available") return [{ type: "tool-input-available", ...call, input }];
  // As a delta, the input does not make `onToolCall` run the tool again.
  /** @type {Chunk[]} */
  const chunks = [{ type: "tool-input-start", ...call }, { type: "tool-input-delta", toolCallId, inputTextDelta: JSON.stringify(input) ?? "" }];
  if (approval) {
    const { id: approvalId, approved, reason, requestReason, descriptor, ...others } = approval;
    chunks.push({ ...others, type: "tool-approval-request", toolCallId, approvalId, reason: requestReason, approvalDescriptor: descriptor });
    if (approved !== undefined) chunks.push({ type: "tool-approval-response", approvalId, approved, reason });
  }
  const { output, errorText, preliminary, resultProviderMetadata: providerMetadata } = part;
  if (state.startsWith("output-")) chunks.push({ type: `tool-${state}`, toolCallId, output, errorText, preliminary, providerMetadata });
  return chunks;
}
