import type { ClusterNode, StackState, Task } from "./api/types";

/** The colors of statuses, most urgent first. */
export const tones = ["bad", "warn", "busy", "neutral", "good"] as const;
export type Tone = (typeof tones)[number];

const statusesByTone: Record<Tone, string> = {
  bad: "missing failed failing failure fail rolledback rollback stalled unhealthy unreachable gone error remove expired atrisk partlyrolledback canaryfailing",
  warn: "outofsync blocked block waiting wait paused aborted stuck unready unknown warn drift overdue reconnecting trouble expiring refused unsaved incomplete awaitingpromotion",
  busy: "progressing updating monitoring starting pulling pending running joining replace update connecting open",
  neutral: "",
  good: "healthy synced deployed following alive complete success create recovered heal live saved inuse valid connected enforce",
};
const toneByStatus = new Map(tones.flatMap((tone) => statusesByTone[tone].split(" ").map((word) => [word, tone])));

export function toneOf(status: string): Tone {
  return toneByStatus.get(status.toLowerCase().replaceAll(" ", "")) ?? "neutral";
}

export function taskStatus({ report }: Task) {
  return (report.phase === "running" && report.health) || report.phase || "pending";
}

export function taskName(id: string) {
  return id.slice(id.indexOf("/") + 1);
}

export function nodeStatus(node: ClusterNode) {
  if (node.port && !node.incarnation) return "joining";
  if (node.gone || node.silent) return "unreachable";
  return node.stuck ? "stuck" : "alive";
}

export function findReason(stack: StackState, ...ids: string[]) {
  return stack.reasons?.find((reason) => ids.includes(reason.id));
}
