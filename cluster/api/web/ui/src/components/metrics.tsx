import { type Query, useQuery } from "../api/query";
import type { ContainerStats, Stats, Traffic, VersionTraffic } from "../api/types";
import { Chart, type Interval, sampleInterval, useIntervals } from "./Chart";

/** Returns the mean CPU use of a container that ran throughout an interval. */
export function coresOf(now: ContainerStats, before?: Stats) {
  const then = before?.containers?.find((c) => c.task === now.task && c.container === now.container);
  const seconds = (Date.parse(now.time) - Date.parse(then?.time ?? now.time)) / 1000;
  if (!then || seconds <= 0 || now.cpuSeconds < then.cpuSeconds) return undefined;
  return (now.cpuSeconds - then.cpuSeconds) / seconds;
}

/** Returns the mean CPU and memory use of the tasks that ran throughout an interval. */
function meanUsage({ before, after }: Interval<Stats>, tasks: string[] = []) {
  const measured = new Set<string>();
  let cores = 0;
  let bytes = 0;
  for (const now of after.containers ?? []) {
    const used = tasks.includes(now.task) ? coresOf(now, before) : undefined;
    if (used === undefined) continue;
    cores += used;
    bytes += now.memoryWorkingSet;
    measured.add(now.task);
  }
  if (measured.size === 0) return { cpu: null, memory: null };
  return { cpu: (100 * cores) / measured.size, memory: bytes / 2 ** 20 / measured.size };
}

/** Charts CPU and memory per task, with one line for each group of task IDs. */
export function UsageCharts({ scope, groups }: { scope: Record<string, string>; groups: Record<string, string[]> }) {
  const stats = useQuery("stats", scope, sampleInterval);
  const shared = { intervals: useIntervals(stats), series: Object.keys(groups) };
  const error = stats.error?.message ?? Object.values(stats.data?.errors ?? {})[0];
  return (
    <>
      {error && <p class="banner warn">Samples are missing: {error}</p>}
      <div class="charts">
        <Chart {...shared} title="CPU" unit="% of a core" value={(i, name) => meanUsage(i, groups[name]).cpu} />
        <Chart {...shared} title="Memory" unit="MiB" value={(i, name) => meanUsage(i, groups[name]).memory} />
      </div>
    </>
  );
}

/** Returns a chart value from the counters' growth. They restart at each rollout step. */
function fromGrowth(canary: string, compute: (growth: VersionTraffic, seconds: number) => number) {
  return ({ before, after, seconds }: Interval<Traffic>, series: string) => {
    const [then, now] = series === canary ? [before.canary, after.canary] : [before.stable, after.stable];
    const growth = {
      requests: now.requests - then.requests,
      errors: now.errors - then.errors,
      seconds: now.seconds - then.seconds,
    };
    const value = compute(growth, seconds);
    return growth.requests >= 0 && value >= 0 && Number.isFinite(value) ? value : null;
  };
}

export function TrafficCharts({ traffic, names }: { traffic: Query<Traffic>; names: [string, string] }) {
  const shared = { intervals: useIntervals(traffic), series: names };
  const [, canary] = names;
  return (
    <div class="charts">
      <Chart
        {...shared}
        title="Requests"
        unit="per second"
        value={fromGrowth(canary, (g, seconds) => g.requests / seconds)}
      />
      <Chart {...shared} title="Errors" unit="%" value={fromGrowth(canary, (g) => (100 * g.errors) / g.requests)} />
      <Chart
        {...shared}
        title="Mean latency"
        unit="ms"
        value={fromGrowth(canary, (g) => (1000 * g.seconds) / g.requests)}
      />
    </div>
  );
}
