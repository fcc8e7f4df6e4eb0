import { post } from "../api/client";
import { useLoader } from "../api/query";
import type { Change, Preview } from "../api/types";
import { usePaging } from "./layout";
import { Badge, Message } from "./text";

export function Diff({ changes = [] }: { changes?: Change[] }) {
  if (changes.length === 0) return null;
  return (
    <div class="diff">
      {changes.map((change) => (
        <div key={change.path}>
          <span>{change.path}</span>
          {change.old && <del class="bad">- {change.old}</del>}
          {change.new && <ins class="good">+ {change.new}</ins>}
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

export function Plan({ preview, stack }: { preview: Preview; stack?: string }) {
  const isShown = (item: { stack?: string }) => !stack || !item.stack || item.stack === stack;
  const [steps, more] = usePaging(preview.steps.filter(isShown), 100);
  return (
    <div class="column">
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
            <span class="muted">
              <Message text={step.reason?.message} />
            </span>
          </div>
          {step.warnings?.map((warning) => (
            <p class="banner warn">{warning.message}</p>
          ))}
          <Diff changes={step.fields} />
        </div>
      ))}
      {more}
    </div>
  );
}
