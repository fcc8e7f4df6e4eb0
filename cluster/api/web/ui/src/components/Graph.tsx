import type { Route, Service, Stack, Task } from "../api/types";
import { humanize } from "../format";
import { href, taskHref } from "../router";
import { type Tone, taskName, taskStatus, toneOf } from "../status";
import { Icon, type IconName } from "./Icon";
import { isWebURL } from "./text";

const headings = { route: "Routes and ports", service: "Services", task: "Tasks", volumes: "Volumes" };
const rowHeight = 60;
const maxTasks = 8;
// Horizontal measures are percentages of the graph's width.
const gap = 5;

interface Box {
  kind: keyof typeof headings & IconName;
  title: string;
  detail: string;
  tone: Tone;
  link?: string;
  row: number;
}

function entryBoxes(service: Service, routes: Route[], { down }: Stack): Box[] {
  const outage = service.down?.id === "port.unused" ? undefined : service.down;
  const failure = down?.cause?.service === service.name ? down : undefined;
  const base = { kind: "route", row: 0 } as const;
  return [
    ...routes
      .filter((route) => route.service === service.name)
      .map(
        (route): Box => ({
          ...base,
          title: route.url.replace(/^\w+:\/\/|\/$/g, ""),
          detail:
            failure?.message ??
            route.problems?.[0]?.message ??
            (route.tls === "off" ? "HTTP" : "HTTPS") + (route.weight ? ` · ${route.weight}% to canary` : ""),
          tone: failure ? "bad" : route.problems?.length ? "warn" : "neutral",
          link: isWebURL(route.url) ? route.url : undefined,
        }),
      ),
    ...(service.ports ?? []).slice(0, maxTasks).map(
      ({ published, target, protocol = "tcp" }): Box => ({
        ...base,
        title: `Port ${published ?? "not assigned"}`,
        detail: `to ${target}/${protocol}`,
        tone: outage ? "bad" : "neutral",
      }),
    ),
  ];
}

/** Returns the tasks of a service. If there are too many, healthy ones are left out first. */
function taskBoxes({ stack, schedule, tasks = [] }: Service, canary?: string): Box[] {
  // The failure of a job's run is history once the job has run again.
  const isPast = ({ earlier, made }: Task) =>
    earlier || (schedule && tasks.some((other) => Date.parse(other.made) > Date.parse(made)));
  const boxes = tasks.map(
    (task): Box => ({
      kind: "task",
      row: 0,
      title: taskName(task.id) + (task.spec === canary ? " (canary)" : ""),
      detail: `${humanize(taskStatus(task))} · ${task.nodeName ?? "no node"}`,
      tone: toneOf(taskStatus(task)) === "bad" && isPast(task) ? "neutral" : toneOf(taskStatus(task)),
      link: taskHref(task.id),
    }),
  );
  if (boxes.length <= maxTasks) return boxes;
  boxes.sort((a, b) => Number(a.tone === "good") - Number(b.tone === "good"));
  const title = `${boxes.splice(maxTasks - 1).length} more`;
  return [
    ...boxes,
    { kind: "task", row: 0, title, detail: "Show all tasks", tone: "neutral", link: href("stacks", stack, "tasks") },
  ];
}

/** Gives each service a band of rows, and centers its boxes in it. A shared volume appears once. */
function layOut(stack: Stack, routes: Route[]) {
  const boxes: Box[] = [];
  const edges: [Box, Box][] = [];
  const connect = (from: Box[], to: Box[]) => {
    for (const a of from) for (const b of to) edges.push([a, b]);
  };
  let rows = 0;
  for (const service of stack.services) {
    const entries = entryBoxes(service, routes, stack);
    const size = service.schedule ? "scheduled job" : `${service.ready} of ${service.desired} ready`;
    const detail = `${service.display.text} · ${size}`;
    const link = href("services", stack.name, service.name);
    const tone = service.display.tone;
    const own: Box[] = [{ kind: "service", row: 0, title: service.name, detail, tone, link }];
    const details = stack.details[service.name];
    const tasks = taskBoxes(service, details?.steps && details.target);
    const volumes = (details?.volumes ?? []).map(
      (title): Box =>
        boxes.find((box) => box.kind === "volumes" && box.title === title) ?? {
          kind: "volumes",
          row: 0,
          title,
          detail: title.startsWith("/") ? "Host path" : "Volume",
          tone: "neutral",
          link: href("stacks", stack.name, "volumes"),
        },
    );
    const columns = [entries, own, tasks, volumes.filter((box) => !boxes.includes(box))];
    const band = Math.max(...columns.map((column) => column.length));
    for (const column of columns) {
      for (const [i, box] of column.entries()) box.row = rows + (band - column.length) / 2 + i;
      boxes.push(...column);
    }
    connect(entries, own);
    connect(own, tasks);
    connect(tasks.length > 0 ? tasks : own, volumes);
    rows += band;
  }
  return { boxes, edges, height: rows * rowHeight };
}

export function Graph({ stack, routes }: { stack: Stack; routes: Route[] }) {
  const { boxes, edges, height } = layOut(stack, routes);
  const columns = Object.entries(headings).filter(([kind]) => boxes.some((box) => box.kind === kind));
  const pitch = (100 + gap) / Math.max(columns.length, 3);
  const left = (kind: string) => pitch * columns.findIndex(([k]) => k === kind);
  const middle = (box: Box) => (box.row + 0.5) * rowHeight;
  const curve = ([from, to]: [Box, Box]) => {
    const bend = left(to.kind) - gap / 2;
    return `M${left(from.kind) + pitch - gap} ${middle(from)}C${bend} ${middle(from)} ${bend} ${middle(to)} ${left(to.kind)} ${middle(to)}`;
  };
  return (
    <div class="scroll canvas">
      <div class="graph" style={{ height: `${height}px` }}>
        {columns.map(([kind, heading]) => (
          <h2 style={{ left: `${left(kind)}%` }}>{heading}</h2>
        ))}
        <svg viewBox={`0 0 100 ${height}`} preserveAspectRatio="none" aria-hidden="true">
          <path d={edges.map(curve).join("")} />
        </svg>
        {boxes.map((box) => (
          <a
            class="box"
            href={box.link}
            title={`${box.title}: ${box.detail}`}
            style={{ left: `${left(box.kind)}%`, top: `${middle(box)}px`, width: `${pitch - gap}%` }}
          >
            <span class={`emblem ${box.tone}`}>
              <Icon name={box.kind} />
            </span>
            <span class="grow">
              <strong>{box.title}</strong>
              <small>{box.detail}</small>
            </span>
          </a>
        ))}
      </div>
    </div>
  );
}
