import type { Fault } from "../api/incidents";
import { useQuery } from "../api/query";
import { toneOfConcern } from "../attention";
import { count, formatClock, formatSeconds } from "../format";
import { periodHref } from "../router";
import { ByDay, Card, Loaded, usePaging } from "./layout";
import { CommitID, Message } from "./text";

const hour = 3_600_000;

function describeLength({ seconds, count: times, crashes, ended, severity, outages }: Fault) {
  const isDown = severity === "critical" || !!crashes;
  const isCounting = !ended && !outages?.at(-1)?.ended;
  return [
    crashes ? `${crashes} ${crashes === 1 ? "crash" : "crashes"}` : times > 1 && `${times} times`,
    seconds > 0 && `${isDown ? "down" : "for"} ${formatSeconds(seconds)}${isCounting ? " so far" : ""}`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** Links to what all tasks of the service wrote during an incident. */
function logsOf({ kind, subject, stack, task, began, ended, marginSeconds = 0 }: Fault) {
  if (!stack || (!task && kind !== "service")) return undefined;
  const service = subject.split("/")[1] ?? task?.slice(stack.length + 1).replace(/\.\d+\.\d+$/, "");
  const since = Date.parse(began) - (marginSeconds + 60) * 1000;
  return periodHref({ stack, service }, since, ended ? Date.parse(ended) + 1000 : undefined);
}

/** Lists the outages, unless the only one is the incident itself. */
function Outages({ fault: { outages = [], began, ended, severity } }: { fault: Fault }) {
  if (outages.length < 2 && outages.every((outage) => outage.began === began && outage.ended === ended)) return null;
  const times = outages.map((o) => `${formatClock(o.began)}–${o.ended ? formatClock(o.ended) : "now"}`);
  return (
    <small>
      {severity === "warning" ? "Occurrences" : "Outages"}: {times.join(", ")}
    </small>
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
          <Message text={ended ? fault.cause?.replace(/; next attempt at [^)]*/, "") : fault.cause} />
          <Outages fault={fault} />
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

function Folded({ faults, noun }: { faults: Fault[]; noun: string }) {
  if (faults.length === 0) return null;
  return (
    <details class="folded">
      <summary class="muted">{count(faults.length, noun)}</summary>
      <Incidents faults={faults} />
    </details>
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
          const others = recent.filter((fault) => !isWarning(fault));
          return (
            <>
              {recent.length === 0 && <p class="padded muted">No incident was recorded.</p>}
              <Incidents faults={others.filter(({ ended }) => !ended)} />
              <Folded faults={others.filter(({ ended }) => ended)} noun="ended incident" />
              <Folded faults={recent.filter(isWarning)} noun="warning" />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
