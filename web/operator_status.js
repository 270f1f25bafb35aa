// Polls the server's status with the operator's credential. The console's WebSocket connection may have fewer
// permissions, and the status that it receives then omits some problems.

import { everySecond } from "./time.js";

/**
 * @param {() => Promise<{ text?: string }>} read Returns no text while the status is unavailable.
 * @param {(status: any) => void} show Gets an empty object while the status is unavailable.
 */
export function watchOperatorStatus(read, show) {
  let isReading = false;
  everySecond(async () => {
    if (isReading) return;
    isReading = true;
    const { text = "{}" } = await read().finally(() => (isReading = false));
    show(JSON.parse(text));
  });
}

/**
 * Adds the problems that only an operator's status has to the status of the console's connection.
 * @param {any} status
 * @param {any} full The operator's status. It has no `version` if it could not be read.
 */
export function withOperatorProblems(status, full) {
  if (full.version === undefined) {
    return status.version === undefined ? { ...status, warnings: [...(status.warnings ?? []), UNREAD] } : status;
  }

  const merged = { ...status };
  for (const list of ["archive_faults", "write_faults", "warnings"]) {
    // Ignore `store_unavailable` in the operator's status. That status comes from the gateway that served the page,
    // which may have lost its log store while the console's WebSocket is connected to another gateway that still works.
    const theirs = problems(full[list]).filter(({ code }) => code !== "store_unavailable");
    const others = problems(status[list]).filter(({ code }) => !theirs.some((problem) => problem.code === code));
    merged[list] = [...theirs, ...others];
  }
  return merged;
}

const problems = (/** @type {{ code: string }[] | undefined} */ list) => list ?? [];

const UNREAD = {
  code: "status_unread",
  message: "This page's server does not return the operator's status, so warnings may be missing",
};
