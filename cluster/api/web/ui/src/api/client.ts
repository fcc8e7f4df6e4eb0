import { Store } from "../store";

const readTimeout = 15_000;
/** For requests that walk directories on every node. */
const measureTimeout = 35_000;
const writeTimeout = 300_000;

/** Half of the session's secret, or null when signed out. The other half is an HttpOnly cookie. */
export const session = new Store(localStorage.getItem("csrf"));
addEventListener("storage", () => session.set(localStorage.getItem("csrf")));

export const signInError = new Store("");

function setSession(csrf: string | null) {
  if (csrf) localStorage.setItem("csrf", csrf);
  else localStorage.removeItem("csrf");
  session.set(csrf);
}

export class APIError extends Error {
  constructor(
    message: string,
    readonly status = 0,
  ) {
    super(message);
  }

  /** Whether the same request may succeed later. */
  get isTemporary() {
    return this.status === 0 || this.status >= 500;
  }
}

export function toAPIError(error: unknown): APIError {
  return error instanceof APIError ? error : new APIError("The node did not respond.");
}

async function send(path: string, init: RequestInit): Promise<Response> {
  const csrf = session.value;
  const response = await fetch(path, { ...init, headers: { "Gitopsd-Csrf": csrf ?? "" } });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  const error = new APIError(body.error ?? `The request failed with status ${response.status}.`, response.status);
  const endedThisSession = error.status === 401 && path.startsWith("/v1/") && csrf === session.value;
  if (csrf && endedThisSession) {
    signInError.set(error.message);
    setSession(null);
  }
  throw error;
}

export async function get<T>(path: string, signal: AbortSignal): Promise<T> {
  let timeout = /^\/v1\/(disk|images|volumes\/sizes)\?/.test(path) ? measureTimeout : readTimeout;
  if (path.startsWith("/v1/plan/rollback?")) timeout = writeTimeout; // it renders what the rollback would
  const response = await send(path, { signal: AbortSignal.any([signal, AbortSignal.timeout(timeout)]) });
  return (await response.json()) ?? []; // an empty list may be encoded as null
}

export async function post<T>(path: string, body: object, signal = AbortSignal.timeout(writeTimeout)): Promise<T> {
  const response = await send(path, { method: "POST", body: JSON.stringify(body), signal });
  return response.json();
}

/** Passes on the lines of a stream as they arrive. The first call has none and means "connected". */
export async function readLines(path: string, signal: AbortSignal, onLines: (lines: string[]) => void) {
  const response = await send(path, { signal });
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    onLines([]);
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop() ?? "";
      onLines(lines);
    }
  } finally {
    reader.cancel().catch(() => {}); // if onLines threw, the connection is still open
  }
}

export async function signIn(credentials: { token: string } | { ticket: string }) {
  try {
    const { csrf } = await post<{ csrf: string }>("/auth/session", credentials);
    signInError.set("");
    setSession(csrf);
  } catch (error) {
    signInError.set(toAPIError(error).message);
  }
}

export async function signOut() {
  const request = send("/auth/session", { method: "DELETE" });
  setSession(null); // the cookie alone grants nothing, so this suffices if the node is down
  await request.catch(() => {});
}

export function sleep(milliseconds: number) {
  return new Promise((resolve) => setTimeout(resolve, milliseconds));
}
