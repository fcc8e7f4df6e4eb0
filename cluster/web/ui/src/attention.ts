import type { Concern as Reported } from "./api/concerns";
import type { Operation, Overview, Reason } from "./api/types";
import { href, taskHref } from "./router";
import type { Tone } from "./status";

/** A concern as it is displayed. The server decides what is one; this file only words and links it. */
export interface Concern {
  tone: Tone;
  title?: string;
  reason?: Reason;
  link?: { label: string; href: string };
  operation?: Operation;
  /** The failed task whose last log lines are shown. */
  output?: { stack: string; task: string; previous?: boolean };
}

const toneBySeverity = { critical: "bad", error: "bad", warning: "warn", info: "neutral" } as const;

export function toneOfConcern({ severity }: Reported): Tone {
  return toneBySeverity[severity];
}

/** The headline, link label and stack tab of a deployment's concern. */
const deploymentWording: Record<string, [string, string, string]> = {
  "render.failed": ["has invalid files", "See errors", "policy"],
  "policy.denied": ["is blocked by policy", "See findings", "policy"],
  "rollout.promote": ["is waiting for promotion", "Review rollout", "rollout"],
  "rollout.halted": ["is waiting for promotion", "Review rollout", "rollout"],
};

function describeNode({ node, reason }: Reported): Partial<Concern> {
  const isLost = reason === "node.gone" || reason === "node.held";
  return {
    title: isLost ? `Node ${node} is unreachable` : undefined,
    link: { label: "See nodes", href: href("nodes") },
  };
}

function describeSource({ source, reason }: Reported, { sources }: Overview): Partial<Concern> {
  const { trouble, waiting, seen } = sources.find(({ name }) => name === source) ?? {};
  if (trouble?.id === reason) return { title: `Source ${source} is failing`, operation: { kind: "sync", source } };
  if (!waiting?.some(({ id }) => id === reason)) return {};
  const operation = reason === "source.unsigned" ? undefined : { kind: "approve", source, revision: seen?.commit };
  return { title: `Source ${source} is waiting`, operation };
}

function describeStack(concern: Reported, isOnStackPage: boolean): Partial<Concern> {
  const { kind, subject, reason, severity, task, stack = "" } = concern;
  const tab = (label: string, name: string) => ({ label, href: href("stacks", stack, name) });
  const logs = task ? { label: "See logs", href: taskHref(task) } : tab("See logs", "logs");
  const investigate = isOnStackPage ? logs : tab("Investigate", "");
  const output = isOnStackPage && task ? { stack, task } : undefined;
  if (severity === "info") return {};
  if (reason.startsWith("backup."))
    return { title: "Backup problem", link: { label: "See backups", href: href("volumes") } };
  if (reason === "secret.missing")
    return { title: `${subject} needs a secret`, link: { label: "See secrets", href: href("secrets") } };
  switch (kind) {
    case "service":
      return { title: `${subject} is ${severity === "critical" ? "down" : "degraded"}`, link: investigate, output };
    case "rollback":
      return {
        title: `${stack} was rolled back`,
        link: investigate,
        output,
        operation: isOnStackPage ? { kind: "retry", stack } : undefined,
      };
    case "drift":
      return { title: `${stack} has drifted`, link: tab("See drift", "changes") };
    case "deployment": {
      const [headline, label, name] = deploymentWording[reason] ?? [
        "has a blocked change",
        "Review changes",
        "changes",
      ];
      return { title: `${stack} ${headline}`, link: tab(label, name) };
    }
    default:
      return { link: stack && !isOnStackPage ? investigate : undefined };
  }
}

export function display(concern: Reported, overview: Overview, isOnStackPage = false): Concern {
  const { kind, reason, message, action } = concern;
  const common = {
    tone: toneOfConcern(concern),
    reason: { id: reason, message: action ? `${message}; ${action}` : message },
  };
  if (kind === "node") return { ...common, ...describeNode(concern) };
  if (kind === "source") return { ...common, ...describeSource(concern, overview) };
  return { ...common, ...describeStack(concern, isOnStackPage) };
}

/** Reports whether a concern is a warning or worse. The banner shows a lost quorum. */
export function needsAttention({ severity, reason }: Reported) {
  return severity !== "info" && reason !== "cluster.no-leader";
}

/** Lists what needs attention in the whole cluster, most urgent first. */
export function concernsOf({ overview }: { overview: Overview }): Concern[] {
  return overview.concerns.filter(needsAttention).map((concern) => display(concern, overview));
}
