import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Query } from "../api/query";
import { count, formatClock, round } from "../format";

export const sampleInterval = 1000;
const maxSamples = 600;
const height = 150;
// A canvas cannot use CSS variables. These colors are legible in both themes.
const colors = ["#4c7df0", "#d9820f", "#2fa36b", "#b565d9", "#e0566b", "#1fa2b8"];
const markColor = "#e0343f";
const colorOf = (series: number) => colors[series % colors.length];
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
export function useIntervals<T>({ data, loadedAt }: Query<T>, keep = maxSamples): Interval<T>[] {
  const [intervals, setIntervals] = useState<Interval<T>[]>([]);
  const last = useRef<{ data: T; time: number } | null>(null);
  useEffect(() => {
    if (!data || !loadedAt) return;
    const time = loadedAt / 1000;
    if (last.current) {
      const next = { before: last.current.data, after: data, time, seconds: time - last.current.time };
      setIntervals((all) => [...all, next].slice(-keep));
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

/** Selects the values between two gaps, which a line does not show. */
function isolatedPoints({ data }: uPlot, series: number) {
  const values = [...(data[series] ?? [])];
  return values.flatMap((value, i) => (value != null && values[i - 1] == null && values[i + 1] == null ? [i] : []));
}

/** Draws a vertical line at each time. */
function drawMarks(plot: uPlot, times: number[]) {
  plot.ctx.save();
  plot.ctx.fillStyle = markColor;
  for (const time of times) {
    const x = plot.valToPos(Math.min(time, plot.scales.x?.max ?? time), "x", true);
    plot.ctx.fillRect(x - devicePixelRatio, plot.bbox.top, 2 * devicePixelRatio, plot.bbox.height);
  }
  plot.ctx.restore();
}

/** Each series has a second one for its limit. */
function createPlot(parent: HTMLElement, series: string[], marks: { current: number[] }) {
  const options: uPlot.Options = {
    width: parent.clientWidth,
    height,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    hooks: { draw: [(plot) => drawMarks(plot, marks.current)] },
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
        values: (_, ticks, _axis, _space, step) => ticks.map((t) => formatClock(t * 1000).slice(0, step < 60 ? 8 : 5)),
      },
      { ...axis, size: 48 },
    ],
    series: [
      {},
      ...series.map((_, i) => ({
        stroke: colorOf(i),
        fill: series.length === 1 ? `${colorOf(i)}18` : undefined,
        width: 2,
        points: { show: false, filter: isolatedPoints, size: 5, fill: colorOf(i) },
      })),
      ...series.map((_, i) => ({ stroke: colorOf(i), dash: [6, 6], points: { show: false, filter: isolatedPoints } })),
    ],
  };
  return new uPlot(options, [[], ...series.flatMap(() => [[], []])], parent);
}

/** Charts the samples that were collected since the page was opened. */
export function Chart<T>({ intervals, value, ...labels }: Props<T>) {
  const values = labels.series.map((name) => intervals.map((interval) => value(interval, name)));
  const hasData = intervals.length > 1 && values.some((line) => line.some((v) => v !== null));
  const placeholder = hasData ? undefined : intervals.length > 1 ? "No data" : "Collecting samples…";
  return (
    <Plot
      {...labels}
      times={intervals.map(({ time }) => time)}
      values={values}
      version={intervals}
      placeholder={placeholder}
    />
  );
}

interface PlotProps {
  title: string;
  unit: string;
  /** The names of the lines. They must not change. */
  series: string[];
  times: number[];
  values: (number | null)[][];
  /** The limit of each line. */
  limits?: (number | null)[][];
  /** When containers were killed for lack of memory. */
  kills?: number[];
  /** The plot is redrawn when this changes. */
  version: unknown;
  placeholder?: string;
}

export function Plot({ title, unit, series, times, values, limits = [], kills = [], version, placeholder }: PlotProps) {
  const marks = useRef(kills);
  marks.current = kills;
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  useEffect(() => {
    const parent = container.current;
    if (!parent) return;
    plot.current = createPlot(parent, series, marks);
    const observer = new ResizeObserver(() => plot.current?.setSize({ width: parent.clientWidth, height }));
    observer.observe(parent);
    return () => {
      observer.disconnect();
      plot.current?.destroy();
    };
  }, []);
  useEffect(() => {
    // A limit far above the use would flatten the lines, so only the legend has it.
    const peak = values.flat().reduce((max: number, value) => Math.max(max, value ?? 0), 0);
    const ifNear = (limit?: number | null) => (limit && (kills.length > 0 || limit < 10 * peak) ? limit : null);
    plot.current?.setData([times, ...values, ...series.map((_, i) => times.map((_, t) => ifNear(limits[i]?.[t])))]);
  }, [version, kills.length]);
  return (
    <figure class="chart" aria-label={title}>
      <figcaption>
        <h2>
          {title} <span class="muted">{unit}</span>
        </h2>
        <div class="row">
          {series.map((name, i) => {
            const latest = values[i]?.at(-1);
            const limit = limits[i]?.at(-1);
            return (
              <span class="legend">
                <i style={{ background: colorOf(i) }} />
                {name} <strong>{latest == null ? "–" : round(latest)}</strong>
                {limit && `, limit ${round(limit)}`}
              </span>
            );
          })}
          {kills.length > 0 && (
            <span class="legend">
              <i style={{ background: markColor, width: "2px" }} />
              {count(kills.length, "kill")} for memory, last at {formatClock(Math.max(...kills) * 1000)}
            </span>
          )}
        </div>
      </figcaption>
      <div class="plot" ref={container} />
      {placeholder && <p class="placeholder muted">{placeholder}</p>}
    </figure>
  );
}
