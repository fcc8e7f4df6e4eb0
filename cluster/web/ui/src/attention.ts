import type { Operation, Reason } from "./api/types";
import type { Cluster } from "./cluster";
import { href } from "./router";
import { diagnose, nodeStatus, type Tone, tones } from "./status";

/** Something that a person should look at. */
export interface Concern {
  tone: Tone;
  title?: string;
  reason?: Reason;
  link?: { label: string; href: string };
  operation?: Operation;
}

/** Conditions that the banner or a stack's own entry already shows. */
const shownElsewhere = ["cluster.no-leader", "stack.missing"];

function nodeConcerns({ nodes }: Cluster): Concern[] {
  return nodes
    .filter((node) => ["unreachable", "stuck"].includes(nodeStatus(node)))
    .map((node) => ({
      tone: "bad",
      title: `Node ${node.name} is ${nodeStatus(node)}`,
      reason:
        nodeStatus(node) === "stuck"
          ? { id: "", message: node.stuck ?? "" }
          : {
              id: node.gone?.held ? "node.held" : "node.gone",
              message: "Check the machine, its agent and its network.",
            },
      link: { label: "See nodes", href: href("nodes") },
    }));
}

function sourceConcerns({ overview }: Cluster): Concern[] {
  return overview.sources.flatMap(({ name, trouble, waiting, seen }): Concern[] => {
    if (trouble)
      return [
        { tone: "bad", title: `Source ${name} is failing`, reason: trouble, operation: { kind: "sync", source: name } },
      ];
    if (!waiting?.[0]) return [];
    const canApprove = waiting[0].id !== "source.unsigned";
    const operation = canApprove ? { kind: "approve", source: name, revision: seen?.commit } : undefined;
    return [{ tone: "warn", title: `Source ${name} is waiting`, reason: waiting[0], operation }];
  });
}

function stackConcerns({ overview }: Cluster, ofSources: Concern[]): Concern[] {
  return overview.stacks.flatMap((stack) => {
    const found = diagnose(stack);
    const isInherited = ofSources.some(({ reason }) => reason?.message === found?.reason?.message);
    if (!found || (isInherited && stack.health !== "Degraded")) return [];
    const link = { label: found.next, href: href("stacks", stack.name, found.tab ?? "") };
    return { tone: found.tone, title: `${stack.name} ${found.headline}`, reason: found.reason, link };
  });
}

export function noticeConcern(reason: Reason): Concern {
  if (!reason.id.startsWith("backup.")) return { tone: "warn", reason };
  return { tone: "bad", title: "Backup problem", reason, link: { label: "See backups", href: href("volumes") } };
}

/** Lists the concerns of the whole cluster, most urgent first. */
export function concernsOf(cluster: Cluster): Concern[] {
  const { conditions = [], notices = [] } = cluster.overview;
  const ofSources = sourceConcerns(cluster);
  return [
    ...conditions.filter(({ id }) => !shownElsewhere.includes(id)).map((reason): Concern => ({ tone: "bad", reason })),
    ...nodeConcerns(cluster),
    ...ofSources,
    ...stackConcerns(cluster, ofSources),
    ...notices.map(noticeConcern),
  ].sort((a, b) => tones.indexOf(a.tone) - tones.indexOf(b.tone));
}
