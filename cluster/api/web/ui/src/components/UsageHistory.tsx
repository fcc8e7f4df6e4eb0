import { useQuery } from "../api/query";
import type { Responses, UsagePoint } from "../api/types";
import { useCluster } from "../cluster";
import { useParameter } from "../router";
import { Plot } from "./Chart";
import { Card, Loaded, NodeErrors } from "./layout";

const periods = { "1": "Last hour", "6": "Last 6 hours", "24": "Last 24 hours" };

type Scope = { node: string } | { stack: string; service: string };

/** Returns when containers were killed for lack of memory, in seconds. The minutely samples miss a quick rise. */
function useKills(scope: Scope) {
  const events = useQuery("events", { stack: "stack" in scope ? scope.stack : "", tail: "1000" }, 30_000).data ?? [];
  const tasks = useCluster().nodes.find(({ id }) => "node" in scope && id === scope.node)?.tasks;
  return events
    .filter(({ kind, reason }) => reason.id === "task.oom" && ["restart", "fail"].includes(kind))
    .filter(({ task = "", service }) => ("node" in scope ? tasks?.includes(task) : service === scope.service))
    .map(({ time }) => Date.parse(time) / 1000);
}

function Plots({ answers, hours, scope }: { answers: Responses["usage/history"]; hours: number; scope: Scope }) {
  // The newest point ends the axis if it is recent, so that the legend has a value while the next one is due.
  const now = Math.floor(Date.now() / 60_000) * 60;
  const newest = Math.max(0, ...answers.map(({ points }) => points.at(-1)?.time ?? 0));
  const end = newest >= now - 120 ? newest : now;
  const times = Array.from({ length: hours * 60 }, (_, i) => end - (hours * 60 - 1 - i) * 60);
  const byTime = answers.map(({ points }) => new Map(points.map((point) => [point.time, point])));
  const kills = useKills(scope).filter((time) => time >= (times[0] ?? 0));
  const linesOf = (field: keyof UsagePoint, factor: number) =>
    byTime.map((points) =>
      times.map((time) => {
        const value = points.get(time)?.[field];
        return value === undefined ? null : value * factor;
      }),
    );
  const plot = (title: string, unit: string, field: "cores" | "memory", factor: number) => {
    const values = linesOf(field, factor);
    const marks =
      field === "cores" ? { limits: linesOf("cpuLimit", factor) } : { limits: linesOf("memoryLimit", factor), kills };
    const placeholder = values.flat().some((value) => value !== null) ? undefined : "No samples in this period";
    const series = answers.map(({ node }) => node);
    return (
      <Plot
        key={`${title} ${series} ${hours}`}
        {...{ title, unit, series, times, values, placeholder, ...marks }}
        version={answers}
      />
    );
  };
  return (
    <div class="charts">
      {plot("CPU", "% of a core", "cores", 100)}
      {"node" in scope ? plot("Memory", "GiB", "memory", 2 ** -30) : plot("Memory", "MiB", "memory", 2 ** -20)}
    </div>
  );
}

/** Returns the shortest period that has all samples, so that a new service does not appear as a spike. */
function shortestPeriod(answers: Responses["usage/history"]) {
  const now = Date.now() / 1000;
  const oldest = Math.min(now, ...answers.map(({ points }) => points[0]?.time ?? now));
  return Object.keys(periods).find((hours) => now - oldest <= Number(hours) * 3600) ?? "24";
}

/** Charts the recorded usage of a node, or of a service with one line for each node. */
export function UsageHistory({ scope }: { scope: Scope }) {
  const query = useQuery("usage/history", scope, 30_000);
  const [chosen, setPeriod] = useParameter("hours");
  const period = Object.hasOwn(periods, chosen) ? chosen : shortestPeriod(query.data ?? []);
  const tools = (
    <select aria-label="Period" value={period} onChange={(e) => setPeriod(e.currentTarget.value)}>
      {Object.entries(periods).map(([hours, label]) => (
        <option value={hours}>{label}</option>
      ))}
    </select>
  );
  return (
    <Card title="Usage history" tools={tools}>
      <NodeErrors answers={query.data} />
      <Loaded query={query}>{(answers) => <Plots answers={answers} hours={Number(period)} scope={scope} />}</Loaded>
    </Card>
  );
}
