import { useState } from "preact/hooks";
import { post } from "../api/client";
import { asWritten } from "../api/compose";
import { useLoader } from "../api/query";
import type { Change, PlanStep, Preview, Stack } from "../api/types";
import { usePaging } from "./layout";
import { NodeFilter } from "./NodeFilter";
import { Badge, Message } from "./text";

function FileDiff({ text }: { text: string }) {
  return (
    <>
      {text
        .trimEnd()
        .split("\n")
        .map((line) => {
          if (line.startsWith("-")) return <del class="bad line">{line}</del>;
          if (line.startsWith("+")) return <ins class="good line">{line}</ins>;
          return <span class="line">{line}</span>;
        })}
    </>
  );
}

/** Shows changes from old to new. Labels name the two sides. */
export function Diff({ changes = [], labels = ["", ""] }: { changes?: Change[]; labels?: [string, string] }) {
  if (changes.length === 0) return null;
  return (
    <div class="diff">
      {changes.map((change) => (
        <div>
          <span>{change.path}</span>
          {change.diff && <FileDiff text={change.diff} />}
          {!change.diff && change.old && <del class="bad">{`- ${labels[0]}${change.old}`}</del>}
          {!change.diff && change.new && <ins class="good">{`+ ${labels[1]}${change.new}`}</ins>}
        </div>
      ))}
    </div>
  );
}

/** Plans a commit of a source. An empty ref selects the newest, and no source plans nothing. */
export function useRevisionPlan(source: string | undefined, ref = "") {
  return useLoader(
    source ? `${source}@${ref}` : null,
    (signal) => post<Preview>("/v1/plan/revision", { source, ref }, signal),
    "never",
  );
}

/** Replaces the hashes of the secret that carries a service's sealed variables with one line. */
function withoutHashes(changes: Change[] | undefined, names = "") {
  const shown = changes?.filter(({ path }) => !path.includes("[/sealed-variables]"));
  const line = { path: names ? `the sealed value of ${names} changes` : "its sealed variables change" };
  return shown?.length === changes?.length ? shown : [...(shown ?? []), line];
}

/** Returns the changed fields of a step, named as in the stack's files. */
function fieldsOf({ compose }: Preview, { stack = "", service, fields }: PlanStep) {
  return withoutHashes(fields)?.map((field) => asWritten(field, service, compose?.includes(stack)));
}

/** Returns what the rollout of a service changes, named as in the stack's files. */
export function rolloutChanges({ details, compose, outcome: { trigger } }: Stack, service = "") {
  const names = trigger?.kind === "variable" ? trigger.names : "";
  return withoutHashes(details[service]?.changes, names)?.map((change) => asWritten(change, service, compose));
}

export function Plan({ preview, stack }: { preview: Preview; stack?: string }) {
  const [node, setNode] = useState("");
  const listed = stack ? [] : (preview.listed ?? []);
  const staysEverywhere = (s: (typeof listed)[number]) => !s.node && !!s.dir;
  const elsewhere = new Set<string | undefined>(
    listed.filter((s) => node && s.node !== node && s.formerNode !== node && !staysEverywhere(s)).map((s) => s.name),
  );
  const isShown = (item: { stack?: string }) =>
    (!stack || !item.stack || item.stack === stack) && !elsewhere.has(item.stack);
  const [steps, more] = usePaging(preview.steps.filter(isShown), 100);
  return (
    <div class="column">
      <NodeFilter nodes={listed.flatMap((s) => [s.node, s.formerNode])} value={node} onChange={setNode} />
      {preview.steps
        .filter((step) => isShown(step) && step.volume)
        .map((step) => (
          <p class="banner warn">Deletes volume {step.volume} and its data</p>
        ))}
      {preview.data?.filter(isShown).map((note) => (
        <p class="banner warn">
          {note.name}: {note.message}
        </p>
      ))}
      {steps.length === 0 && <p class="muted">No service changes.</p>}
      {steps.map((step) => (
        <div class="column tight">
          <div class="row">
            <Badge status={step.action} />
            <strong>{[step.stack ?? "All stacks", step.service, step.volume].filter(Boolean).join("/")}</strong>
            {step.nodeName && <span class="muted">on {step.nodeName}</span>}
            <span class="muted">
              <Message text={step.reason?.message} />
            </span>
          </div>
          {step.warnings?.map((warning) => (
            <p class="banner warn">{warning.message}</p>
          ))}
          <Diff changes={fieldsOf(preview, step)} />
        </div>
      ))}
      {more}
      {[...(preview.checkpoints ?? []), ...(preview.machines ?? [])].map((note) => (
        <p class="muted">
          <Message text={note} />
        </p>
      ))}
    </div>
  );
}
