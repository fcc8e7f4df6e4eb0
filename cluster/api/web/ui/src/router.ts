import { Store, useStore } from "./store";

function decode(segment: string) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parse() {
  const [path = "", query] = location.hash.slice(1).split("?");
  return { path: path.split("/").filter(Boolean).map(decode), parameters: new URLSearchParams(query) };
}

/** The current page. It is kept in the URL's fragment, so every view has a link. */
export const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

export function href(...path: string[]) {
  return `#/${path.map(encodeURIComponent).join("/")}`;
}

export function taskHref(id: string) {
  return href("tasks", ...id.split("/"));
}

interface LogSubject {
  stack: string;
  service?: string;
  task?: string;
}

export function logsHref({ stack, service, task }: LogSubject) {
  return task
    ? taskHref(task)
    : href("stacks", stack, "logs") + (service ? `?${new URLSearchParams({ service })}` : "");
}

/** Links to the log lines of a period, whose times are in milliseconds. */
export function periodHref({ stack, ...within }: LogSubject, since: number, until?: number) {
  const period = { since: new Date(since).toISOString(), until: until && new Date(until).toISOString() };
  const given = Object.entries({ ...within, ...period }).filter(([, value]) => value);
  return `${href("logs", stack)}?${new URLSearchParams(given as string[][])}`;
}

/** Changes the page without adding to the browser's history. */
export function replaceRoute(hash: string) {
  history.replaceState(null, "", hash);
  route.set(parse());
}

/** Like useState, for a value that belongs in the link. */
export function useParameter(name: string): [string, (value: string) => void] {
  const set = (value: string) => {
    const { path, parameters } = parse();
    if (value) parameters.set(name, value);
    else parameters.delete(name);
    replaceRoute(href(...path) + (parameters.size > 0 ? `?${parameters}` : ""));
  };
  return [useStore(route).parameters.get(name) ?? "", set];
}
