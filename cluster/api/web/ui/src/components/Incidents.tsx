import type { Fault } from "../api/incidents";
import { useQuery } from "../api/query";
import { toneOfConcern } from "../attention";
import { count, formatClock, formatSeconds } from "../format";
import { periodHref } from "../router";
import { ByDay, Card, Loaded, usePaging } from "./layout";
import { CommitID, Message } from "./text";

const hour = 3_600_000;

function describeLength({ seconds, count, ended, severity }: Fault) {
  const length = `${severity === "critical" ? "down" : "for"} ${formatSeconds(seconds)}`;
  return [count > 1 && `${count} times`, seconds > 0 && length + (ended ? "" : " so far")].filter(Boolean).join(", ");
}

function logsOf({ kind, subject, stack, task, began, ended, marginSeconds = 0 }: Fault) {
  if (!stack || (!task && kind !== "service")) return undefined;
  const since = Date.parse(began) - (marginSeconds + 60) * 1000;
  return periodHref(
    { stack, task, service: subject.split("/")[1] },
    since,
    ended ? Date.parse(ended) + 1000 : undefined,
  );
}

function Incident({ fault }: { fault: Fault }) {
  const { began, ended, marginSeconds, commit } = fault;
  const [effects, more] = usePaging(fault.effects ?? [], 5);
  const length = describeLength(fault);
  const logs = logsOf(fault);
  const notes = [
    marginSeconds && `Began up to ${formatSeconds(marginSeconds)} earlier`,
    ended && ended !== began && `Ended ${formatClock(ended)}`,
    `Notification: ${fault.delivery}`,
  ];
  return (
    <div class="incident">
      <div class={`event ${toneOfConcern(fault)}`}>
        <time dateTime={began}>{formatClock(began)}</time>
        <div class="row">
          <strong>{fault.title || fault.subject}</strong>
          {length && <span class="badge">{length}</span>}
        </div>
        <p>
          <Message text={fault.cause} />
          <small>
            {notes.filter(Boolean).join(" · ")} {commit && ["· ", <CommitID revision={{ commit }} />]}
          </small>
        </p>
        {logs && <a href={logs}>Logs</a>}
      </div>
      {effects.map((effect) => (
        <Incident key={effect.id} fault={effect} />
      ))}
      {more}
    </div>
  );
}

/** Lists incidents, newest first. */
export function Incidents({ faults }: { faults: Fault[] }) {
  const sorted = faults.toSorted((a, b) => Date.parse(b.began) - Date.parse(a.began));
  return (
    <ByDay items={sorted} timeOf={({ began }) => began} keyOf={({ id }) => id} limit={20}>
      {(fault) => <Incident fault={fault} />}
    </ByDay>
  );
}

export function LastDay() {
  const start = Date.now() - 24 * hour;
  const query = useQuery("incidents", { since: new Date(start - (start % hour)).toISOString() });
  const isRecent = ({ ended, effects }: Fault): boolean =>
    !ended || Date.parse(ended) >= start || !!effects?.some(isRecent);
  const isWarning = ({ severity, effects }: Fault) => !effects && !["critical", "error"].includes(severity);
  return (
    <Card title="Last 24 hours">
      <Loaded query={query}>
        {({ incidents }) => {
          const recent = incidents.filter(isRecent);
          const warnings = recent.filter(isWarning);
          return (
            <>
              {recent.length === 0 && <p class="padded muted">No incident was recorded.</p>}
              <Incidents faults={recent.filter((fault) => !isWarning(fault))} />
              {warnings.length > 0 && (
                <details class="folded">
                  <summary class="muted">{count(warnings.length, "warning")}</summary>
                  <Incidents faults={warnings} />
                </details>
              )}
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
