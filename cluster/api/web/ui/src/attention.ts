import type { Concern as Reported, Step } from "./api/concerns";
import type { Operation, Overview, Reason } from "./api/types";
import { href, taskHref } from "./router";
import type { Tone } from "./status";

/** A concern as it is displayed. The server decides what is one; this file only links it. */
export interface Concern {
  tone: Tone;
  title?: string;
  reason?: Reason;
  findings?: string[];
  since?: string;
  margin?: string;
  /** The concerns that only follow from this one. */
  effects?: Reported[];
  /** Further lines by their label. */
  details?: Record<string, string | undefined>;
  link?: { label: string; href: string };
  operation?: Operation;
  steps?: Step[];
  /** The commands for which the steps have buttons. */
  advice?: string;
  /** The change that has failed. */
  update?: { text: string; stack: string; commit?: string };
  /** The failed task whose last log lines are shown. */
  output?: { stack: string; task: string };
}

const toneBySeverity = { critical: "bad", error: "bad", warning: "warn", info: "neutral" } as const;

export function toneOfConcern({ severity }: Pick<Reported, "severity">): Tone {
  return toneBySeverity[severity];
}

/** The link label and stack tab of a deployment's concern. */
const deploymentLinks: Record<string, [string, string]> = {
  "render.failed": ["See errors", "policy"],
  "policy.denied": ["See findings", "policy"],
  "rollout.promote": ["Review rollout", "rollout"],
  "rollout.canary-failing": ["Review rollout", "rollout"],
  "rollout.halted": ["Review rollout", "rollout"],
};

function describeSource({ source, reason }: Reported, { sources }: Overview): Partial<Concern> {
  const { trouble, waiting, seen } = sources.find(({ name }) => name === source) ?? {};
  if (trouble?.id === reason) return { operation: { kind: "sync", source } };
  if (!waiting?.some(({ id }) => id === reason)) return {};
  const operation = reason === "source.unsigned" ? undefined : { kind: "approve", source, revision: seen?.commit };
  return { operation };
}

function describeStack(concern: Reported, isOnStackPage: boolean): Partial<Concern> {
  const { kind, reason, severity, task, stack = "" } = concern;
  const tab = (label: string, name: string) => ({ label, href: href("stacks", stack, name) });
  const logs = task ? { label: "See logs", href: taskHref(task) } : tab("See logs", "logs");
  const hasNeverRun = reason.startsWith("image."); // so it has no logs
  const investigate = !isOnStackPage ? tab("Investigate", "") : hasNeverRun ? tab("See history", "history") : logs;
  const output = isOnStackPage && task ? { stack, task } : undefined;
  if (severity === "info") return {};
  if (reason.startsWith("backup.")) return { link: { label: "See backups", href: href("volumes") } };
  if (reason === "secret.missing") return { link: { label: "See secrets", href: href("secrets") } };
  switch (kind) {
    case "service":
      return { link: investigate, output };
    case "rollback": {
      const lacksRetry = isOnStackPage && !concern.steps?.some((step) => step.kind === "retry");
      return { link: investigate, output, operation: lacksRetry ? { kind: "retry", stack } : undefined };
    }
    case "drift":
      return { link: tab("See drift", "changes") };
    case "deployment": {
      const [label, name] = deploymentLinks[reason] ?? ["Review changes", "changes"];
      return { link: tab(label, name), output };
    }
    default:
      return { link: stack && !isOnStackPage ? investigate : undefined };
  }
}

export function display(concern: Reported, overview: Overview, isOnStackPage = false): Concern {
  const {
    kind,
    subject,
    since,
    reason,
    message,
    title,
    cause,
    findings,
    affects,
    hint,
    next,
    now,
    steps,
    update,
    commit,
    stack = "",
  } = concern;
  const own: Partial<Concern> =
    kind === "node"
      ? { link: { label: "See nodes", href: href("nodes") } }
      : kind === "source"
        ? describeSource(concern, overview)
        : describeStack(concern, isOnStackPage);
  const effects = overview.concerns.filter((c) => c.causedBy === subject && affects && needsAttention(c));
  const hasButtons = steps?.some(({ deployment }) => deployment); // for all of its advice
  return {
    ...own,
    since,
    margin: concern.margin,
    effects,
    tone: toneOfConcern(concern),
    title,
    reason: { id: reason, message: cause ?? message },
    findings,
    steps,
    update: update ? { text: update, stack, commit } : undefined,
    details: {
      Now: now,
      Affects: effects.length > 0 ? undefined : affects?.join(", "),
      Hint: hint,
      Next: hasButtons ? undefined : next,
    },
    advice: hasButtons ? next : undefined,
  };
}

/** Reports whether a concern is a warning or worse. The banner shows a lost quorum. */
export function needsAttention({ severity, reason }: Reported) {
  return severity !== "info" && reason !== "cluster.no-leader";
}

/** Lists what needs attention in the whole cluster, most urgent first. */
export function concernsOf({ overview }: { overview: Overview }): Concern[] {
  return (overview.causes ?? []).filter(needsAttention).map((concern) => display(concern, overview));
}
