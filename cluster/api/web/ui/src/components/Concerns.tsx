import { get } from "../api/client";
import { useLog } from "../api/logs";
import { useLoader, useQuery } from "../api/query";
import type { Commit } from "../api/types";
import type { Concern } from "../attention";
import { Action } from "./Action";
import { Icon } from "./Icon";
import { Loaded, usePaging } from "./layout";
import { Dialog, dialog } from "./overlay";
import { StepButton } from "./Step";
import { CommitID, Message, Time } from "./text";

function Explanation({ id }: { id: string }) {
  const entry = useQuery("explain", { reason: id }, "never");
  return (
    <Dialog title={entry.data?.title ?? id}>
      <Loaded query={entry}>
        {({ text }) => (
          <p class="prose">
            <Message text={text} />
          </p>
        )}
      </Loaded>
    </Dialog>
  );
}

/** Without a title of its own, a concern takes that of its reason's explanation. */
function Heading({ title, reason }: { title?: string; reason?: string }) {
  const entry = useQuery("explain", !title && reason ? { reason } : null, "never");
  return (
    <div class="row">
      <h2>{title ?? entry.data?.title ?? reason}</h2>
      {reason && (
        <button type="button" class="link" title={reason} onClick={() => dialog.set(<Explanation id={reason} />)}>
          Explain
        </button>
      )}
    </div>
  );
}

function Update({ text, stack, commit }: NonNullable<Concern["update"]>) {
  const path = `/v1/commits?${new URLSearchParams({ stack })}`;
  const commits = useLoader(`${stack}@${commit}`, (signal) => get<Commit[]>(path, signal), "never");
  return (
    <p class="muted">
      <strong>Update:</strong> {text}, by <CommitID revision={{ commit }} />{" "}
      {commits.data?.find((c) => c.commit === commit)?.subject}
    </p>
  );
}

function Since({ at, margin }: { at: string; margin?: string }) {
  return (
    <p class="muted">
      <strong>Since:</strong> <Time at={at} />
      {margin && `, or up to ${margin.replace(/(?<=m)0s$/, "")} earlier`}
    </p>
  );
}

/** Folds the concerns that only follow from another one. */
function Effects({ effects }: Required<Pick<Concern, "effects">>) {
  const subjects = [...new Set(effects.map(({ subject }) => subject))];
  return (
    <details class="muted">
      <summary>Affects {subjects.length > 3 ? `${subjects.length} services or stacks` : subjects.join(", ")}</summary>
      <ul>
        {effects.map(({ subject, reason, title, cause, message, since, margin }) => (
          <li key={`${subject} ${reason}`}>
            <p>
              <strong>{title ?? subject}:</strong> <Message text={cause ?? message} />
            </p>
            {since && <Since at={since} margin={margin} />}
          </li>
        ))}
      </ul>
    </details>
  );
}

const lastLines = 5;

/** The task's page reports a log that cannot be read. */
function LastLines(source: NonNullable<Concern["output"]>) {
  const [{ lines }] = useLog({ ...source, follow: false, failure: true }, lastLines);
  const texts = lines.slice(-lastLines).map(({ text }) => text.slice(0, 500));
  return texts.length > 0 ? <pre class="mono">{texts.join("\n")}</pre> : null;
}

export function Concerns({ concerns }: { concerns: Concern[] }) {
  const [shown, more] = usePaging(concerns, 6);
  return (
    <>
      {shown.map(
        (
          {
            tone,
            title,
            reason,
            findings,
            since,
            margin,
            effects,
            details = {},
            link,
            operation,
            steps,
            advice,
            update,
            output,
          },
          i,
        ) => (
          <div class="concern" key={`${i} ${title ?? reason?.id}`}>
            <span class={`emblem ${tone}`}>
              <Icon name={tone} />
            </span>
            <div class="grow">
              <Heading title={title} reason={reason?.id} />
              {update && <Update {...update} />}
              <p class="muted">
                <Message text={reason?.message} />
              </p>
              {findings && (
                <ul class="muted">
                  {findings.map((finding) => (
                    <li key={finding}>
                      <Message text={finding} />
                    </li>
                  ))}
                </ul>
              )}
              {since && <Since at={since} margin={margin} />}
              {Object.entries(details).map(
                ([label, text]) =>
                  text && (
                    <p class="muted">
                      <strong>{label}:</strong> <Message text={text} />
                    </p>
                  ),
              )}
              {effects && effects.length > 0 && <Effects effects={effects} />}
              {advice && (
                <details class="muted">
                  <summary>Advice and commands</summary>
                  <Message text={advice} />
                </details>
              )}
              {output && <LastLines {...output} />}
            </div>
            <div class="steps">
              {link && (
                <a class="button" href={link.href}>
                  {link.label}
                </a>
              )}
              {operation && <Action operation={operation} />}
              {steps?.map((step, n) => (
                <StepButton key={step.kind + step.stack} step={step} primary={n === 0 && !!step.deployment} />
              ))}
            </div>
          </div>
        ),
      )}
      {more}
    </>
  );
}
