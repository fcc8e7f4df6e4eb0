import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Query } from "../api/query";
import { formatClock, round } from "../format";

export const sampleInterval = 1000;
const maxSamples = 600;
const height = 150;
// A canvas cannot use CSS variables. These colors are legible in both themes.
const colors = ["#4c7df0", "#d9820f"];
const axis: uPlot.Axis = {
  stroke: "#7d8696",
  font: "11px Inter, sans-serif",
  ticks: { show: false },
  grid: { stroke: "#7d869626", width: 1 },
};

/** Two consecutive responses of a polled query. */
export interface Interval<T> {
  before: T;
  after: T;
  time: number;
  seconds: number;
}

/** Collects the responses of a polled query since the page was opened. */
export function useIntervals<T>({ data, loadedAt }: Query<T>): Interval<T>[] {
  const [intervals, setIntervals] = useState<Interval<T>[]>([]);
  const last = useRef<{ data: T; time: number } | null>(null);
  useEffect(() => {
    if (!data || !loadedAt) return;
    const time = loadedAt / 1000;
    if (last.current) {
      const next = { before: last.current.data, after: data, time, seconds: time - last.current.time };
      setIntervals((all) => [...all.slice(1 - maxSamples), next]);
    }
    last.current = { data, time };
  }, [loadedAt]);
  return intervals;
}

interface Props<T> {
  title: string;
  unit: string;
  intervals: Interval<T>[];
  series: string[];
  /** Returns null where a series has no value. */
  value: (interval: Interval<T>, series: string) => number | null;
}

/** Spans at least 10 seconds. It reads the samples, because uPlot widens a single one to a day. */
function timeRange({ data: [times] }: uPlot): uPlot.Range.MinMax {
  const last = times[times.length - 1] ?? Date.now() / 1000;
  return [Math.min(times[0] ?? last, last - 10), last];
}

function createPlot(parent: HTMLElement, series: string[]) {
  const options: uPlot.Options = {
    width: parent.clientWidth,
    height,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: timeRange },
      y: { range: (_, _min, max) => [0, max > 0 ? max * 1.2 : 1] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 90,
        grid: { show: false },
        values: (_, ticks) => ticks.map((t) => formatClock(t * 1000)),
      },
      { ...axis, size: 42 },
    ],
    series: [
      {},
      ...series.map((_, i) => ({
        stroke: colors[i],
        fill: series.length === 1 ? `${colors[i]}18` : undefined,
        width: 2,
        points: { show: false },
      })),
    ],
  };
  return new uPlot(options, [[], ...series.map(() => [])], parent);
}

export function Chart<T>({ title, unit, intervals, series, value }: Props<T>) {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const values = series.map((name) => intervals.map((interval) => value(interval, name)));
  const hasData = intervals.length > 1 && values.some((line) => line.some((v) => v !== null));
  useEffect(() => {
    const parent = container.current;
    if (!parent) return;
    plot.current = createPlot(parent, series);
    const observer = new ResizeObserver(() => plot.current?.setSize({ width: parent.clientWidth, height }));
    observer.observe(parent);
    return () => {
      observer.disconnect();
      plot.current?.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData([intervals.map(({ time }) => time), ...values]), [intervals]);
  return (
    <figure class="chart" aria-label={title}>
      <figcaption>
        <h2>
          {title} <span class="muted">{unit}</span>
        </h2>
        <div class="row">
          {series.map((name, i) => {
            const latest = values[i]?.at(-1);
            return (
              <span class="legend">
                <i style={{ background: colors[i] }} />
                {name} <strong>{latest == null ? "–" : round(latest)}</strong>
              </span>
            );
          })}
        </div>
      </figcaption>
      <div class="plot" ref={container} />
      {!hasData && <p class="placeholder muted">{intervals.length > 1 ? "No data" : "Collecting samples…"}</p>}
    </figure>
  );
}
