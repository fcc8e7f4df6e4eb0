import { useQuery } from "../api/query";
import type { ClusterEvent } from "../api/types";
import { ByDay, Card, Empty, Loaded, PageHeader, Search } from "../components/layout";
import { Badge, Message } from "../components/text";
import { formatClock, matches } from "../format";
import { href, periodHref, taskHref, useParameter } from "../router";
import { type Tone, toneOf } from "../status";

function Subject({ event: { task, stack, service, source } }: { event: ClusterEvent }) {
  if (task)
    return (
      <a class="name" href={taskHref(task)}>
        {task}
      </a>
    );
  if (stack)
    return (
      <a class="name" href={href("stacks", stack)}>
        {service ? `${stack}/${service}` : stack}
      </a>
    );
  return <span class="muted">{source ?? "cluster"}</span>;
}

const repeatGap = 10 * 60_000;

const toneByKind: Record<string, Tone> = { restart: "bad", refuse: "bad", standstill: "warn", remove: "neutral" };

function toneOfEvent({ kind, reason, task }: ClusterEvent): Tone {
  if (kind === "finish") return reason.id === "rollout.done" ? "good" : "bad";
  if (kind === "restart" && !task) return "neutral"; // a user's request
  return toneByKind[kind] ?? toneOf(kind);
}

/** An event with the ones before it that say the same. */
type Row = ClusterEvent & { count: number; first: string };

/** Returns rows, newest first. An event joins its next repetition if that follows soon, on the same day. */
function foldRepeats(events: ClusterEvent[], isAudit?: boolean) {
  const rows: Row[] = [];
  const oldest = new Map<string, Row>();
  for (const e of events.toSorted((a, b) => Date.parse(a.time) - Date.parse(b.time)).reverse()) {
    const day = new Date(e.time).getDate();
    const key = JSON.stringify([day, e.kind, e.stack, e.service, e.task, e.source, e.revision, e.reason.message]);
    const later = isAudit ? undefined : oldest.get(key);
    const row =
      later && Date.parse(later.first) - Date.parse(e.time) <= repeatGap ? later : { ...e, count: 0, first: "" };
    if (row !== later) rows.push(row);
    row.count++;
    row.first = e.time;
    oldest.set(key, row);
  }
  return rows;
}

function EventRow({ row, audit }: { row: Row; audit?: boolean }) {
  const { stack, service, task, time, first } = row;
  const tone = toneOfEvent(row);
  const logs = stack && periodHref({ stack, service, task }, Date.parse(first) - repeatGap, Date.parse(time) + 5000);
  return (
    <div class={`event ${tone}`}>
      <time dateTime={time}>{formatClock(time)}</time>
      <div class="row">
        <Badge status={row.kind.replaceAll(".", " ")} tone={tone} />
        <Subject event={row} />
      </div>
      <p>
        <Message text={row.reason.message} />
        {row.count > 1 && <strong>{` · ${row.count} times since ${formatClock(first)}`}</strong>}
        {audit && <small>By {[row.actor, row.from].filter(Boolean).join(" from ")}</small>}
      </p>
      {logs && tone === "bad" && <a href={logs}>Logs</a>}
    </div>
  );
}

export function Events({ stack = "", audit }: { stack?: string; audit?: boolean }) {
  const [search] = useParameter("q");
  const [onlyProblems, setOnlyProblems] = useParameter("problems");
  const query = useQuery("events", { stack, audit: audit ? "1" : "", tail: "1000" });
  const isShown = (e: ClusterEvent) =>
    matches(search, e.kind, e.stack, e.service, e.task, e.actor, e.reason.message) &&
    (!onlyProblems || ["bad", "warn"].includes(toneOfEvent(e)));
  const tools = (
    <>
      <Search label="Filter events" />
      <select aria-label="Kinds" value={onlyProblems} onChange={(e) => setOnlyProblems(e.currentTarget.value)}>
        <option value="">All</option>
        <option value="1">Problems</option>
      </select>
    </>
  );
  return (
    <Card title="Newest first" tools={tools}>
      <Loaded query={query}>
        {(events) =>
          events.some(isShown) ? (
            <ByDay
              items={foldRepeats(events.filter(isShown), audit)}
              timeOf={(e) => e.time}
              keyOf={(e) => e.key}
              limit={100}
            >
              {(row) => <EventRow row={row} audit={audit} />}
            </ByDay>
          ) : (
            <Empty icon="events" title={events.length > 0 ? "No matching events" : "Nothing has happened yet"} />
          )
        }
      </Loaded>
    </Card>
  );
}

export function EventsPage({ audit }: { audit: boolean }) {
  return (
    <>
      <PageHeader title={audit ? "Audit" : "Events"}>
        {audit ? "Operations by users and API clients." : "Recent activity in the cluster."}
      </PageHeader>
      <Events audit={audit} />
    </>
  );
}
