import { useQuery } from "../api/query";
import type { Responses, UsagePoint } from "../api/types";
import { useParameter } from "../router";
import { Plot } from "./Chart";
import { Card, Loaded, NodeErrors } from "./layout";

const periods = { "1": "Last hour", "6": "Last 6 hours", "24": "Last 24 hours" };

function Plots({ answers, hours, isNode }: { answers: Responses["usage/history"]; hours: number; isNode: boolean }) {
  // The newest point ends the axis if it is recent, so that the legend has a value while the next one is due.
  const now = Math.floor(Date.now() / 60_000) * 60;
  const newest = Math.max(0, ...answers.map(({ points }) => points.at(-1)?.time ?? 0));
  const end = newest >= now - 120 ? newest : now;
  const times = Array.from({ length: hours * 60 }, (_, i) => end - (hours * 60 - 1 - i) * 60);
  const byTime = answers.map(({ points }) => new Map(points.map((point) => [point.time, point])));
  const plot = (title: string, unit: string, read: (point: UsagePoint) => number | null) => {
    const values = byTime.map((points) =>
      times.map((time) => {
        const point = points.get(time);
        return point ? read(point) : null;
      }),
    );
    const placeholder = values.flat().some((value) => value !== null) ? undefined : "No samples in this period";
    const series = answers.map(({ node }) => node);
    return (
      <Plot
        key={`${title} ${series} ${hours}`}
        {...{ title, unit, series, times, values, placeholder }}
        version={answers}
      />
    );
  };
  return (
    <div class="charts">
      {plot("CPU", "% of a core", ({ cores }) => (cores === undefined ? null : 100 * cores))}
      {plot("Memory", isNode ? "GiB" : "MiB", ({ memory }) => memory / 2 ** (isNode ? 30 : 20))}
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
export function UsageHistory({ scope }: { scope: { node: string } | { stack: string; service: string } }) {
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
      <Loaded query={query}>
        {(answers) => <Plots answers={answers} hours={Number(period)} isNode={"node" in scope} />}
      </Loaded>
    </Card>
  );
}
