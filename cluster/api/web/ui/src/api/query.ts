import { useLayoutEffect, useState } from "preact/hooks";
import { Store, useStore } from "../store";
import { type APIError, get, readLines, sleep, toAPIError } from "./client";
import type { Responses } from "./types";

const reconnectDelay = 2000;
const heartbeat = 10_000;

/** Whether the page is in the foreground. */
const visible = new Store(!document.hidden);
document.addEventListener("visibilitychange", () => visible.set(!document.hidden));

/**
 * Runs a stream while the page is visible, because a browser opens only six connections to a host. This is a layout
 * effect: a page that the user leaves is frozen before ordinary effects run, and would keep its connection.
 */
export function useStream(follow: (signal: AbortSignal) => void, inputs: unknown[]) {
  const isVisible = useStore(visible);
  useLayoutEffect(() => {
    if (!isVisible) return;
    const controller = new AbortController();
    follow(controller.signal);
    return () => controller.abort();
  }, [isVisible, ...inputs]);
}

const changes = new Store(null);

/** Reloads the queries that follow changes. */
export function refresh() {
  changes.set(null);
}

async function followChanges(signal: AbortSignal) {
  while (!signal.aborted) {
    await readLines("/v1/changes", signal, (lines) => lines.length > 0 && refresh()).catch(() => {});
    refresh(); // the queries report why the stream ended
    await sleep(reconnectDelay);
  }
}

/** Keeps all queries current. The heartbeat detects a connection that has silently died. */
export function useChangeStream() {
  useStream((signal) => {
    const timer = setInterval(refresh, heartbeat);
    signal.addEventListener("abort", () => clearInterval(timer));
    followChanges(signal);
  }, []);
}

/** After a temporary error, data holds the last response. */
export interface Query<T> {
  data?: T;
  error?: APIError;
  loadedAt?: number;
}

/** When to reload: after each change of the cluster, never, or every so many milliseconds. */
type Reload = "changes" | "never" | number;

/** Returns a function that runs a task, and runs it once more if called in the meantime. */
function coalesce(task: () => Promise<void>) {
  let running = false;
  let requested = false;
  return async () => {
    requested = true;
    if (running) return;
    running = true;
    while (requested) {
      requested = false;
      await task();
    }
    running = false;
  };
}

/** Loads the value that key identifies. A null key loads nothing. */
export function useLoader<T>(key: string | null, load: (signal: AbortSignal) => Promise<T>, reload: Reload): Query<T> {
  const [state, setState] = useState<Query<T> & { key?: string }>({});
  useLayoutEffect(() => {
    if (key === null) return;
    const controller = new AbortController();
    let last: Query<T> = {};
    const run = coalesce(async () => {
      try {
        last = { data: await load(controller.signal), loadedAt: Date.now() };
      } catch (cause) {
        const error = toAPIError(cause);
        last = error.isTemporary ? { ...last, error } : { error };
      }
      if (!controller.signal.aborted) setState({ ...last, key });
    });
    run();
    const unsubscribe = changes.subscribe(() => (reload === "changes" || last.error?.isTemporary) && run());
    const timer = typeof reload === "number" ? setInterval(() => visible.value && run(), reload) : undefined;
    return () => {
      controller.abort();
      unsubscribe();
      clearInterval(timer);
    };
  }, [key, reload]);
  return state.key === key ? state : {};
}

/** Requests GET /v1/NAME once. */
export function fetchQuery<Name extends keyof Responses>(
  name: Name,
  parameters: Record<string, string>,
  signal: AbortSignal,
) {
  return get<Responses[Name]>(`/v1/${name}?${new URLSearchParams(parameters)}`, signal);
}

/** Loads GET /v1/NAME. Null parameters load nothing. */
export function useQuery<Name extends keyof Responses>(
  name: Name,
  parameters: Record<string, string> | null = {},
  reload: Reload = "changes",
): Query<Responses[Name]> {
  const path = `/v1/${name}?${new URLSearchParams(parameters ?? {})}`;
  return useLoader(parameters && path, (signal) => get(path, signal), reload);
}
