import { useState } from "preact/hooks";
import { stripControls } from "../ansi";
import { APIError, readLines, sleep, toAPIError } from "./client";
import { useStream } from "./query";

const maxLines = 200_000;
const maxCharacters = 64 << 20;
const renderInterval = 100;
const retryDelay = 3000;

export interface LogSource {
  stack: string;
  service?: string;
  task?: string;
  previous?: boolean;
  /** Selects what the task wrote before it failed. */
  failure?: boolean;
  follow?: boolean;
  since?: string;
  until?: string;
}

export interface LogLine {
  task: string;
  time: string;
  milliseconds: number;
  stream: string;
  text: string;
  /** The text with its escape sequences, if it has any. */
  styled?: string;
}

interface Log {
  lines: LogLine[];
  state: "Connecting" | "Live" | "Ended" | "Reconnecting";
  error?: string;
  /** Whether the oldest lines were dropped for the limits. */
  isCut?: boolean;
}

const connecting: Log = { lines: [], state: "Connecting" };

const decoder = new TextDecoder();

function decodeText(base64: string): string {
  const bytes = atob(base64);
  const isASCII = !/[\x80-\xff]/.test(bytes);
  return isASCII ? bytes : decoder.decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0)));
}

function sizeOf({ text, styled = "" }: LogLine) {
  return text.length + styled.length;
}

/** Holds the newest lines within the limits. */
class LogBuffer {
  lines: LogLine[] = [];
  isCut = false;
  private characters = 0;

  add(json: string) {
    const record = JSON.parse(json);
    if (record.error) throw new APIError(record.error.error, record.kind);
    const raw = decodeText(record.text ?? "");
    record.text = stripControls(raw);
    if (raw.includes("\x1b")) record.styled = raw;
    record.milliseconds = Date.parse(record.time);
    this.lines.push(record);
    this.characters += sizeOf(record);
    if (this.lines.length > maxLines || this.characters > maxCharacters) {
      this.isCut = true;
      this.lines.sort((a, b) => a.milliseconds - b.milliseconds);
      for (const line of this.lines.splice(0, Math.ceil(this.lines.length / 10))) this.characters -= sizeOf(line);
    }
  }
}

async function follow(path: string, signal: AbortSignal, publish: (log: Log) => void) {
  let log = connecting;
  let timer = 0;
  const update = (next: Log) => {
    log = next;
    if (timer) return;
    timer = setTimeout(() => {
      timer = 0;
      log.lines.sort((a, b) => a.milliseconds - b.milliseconds); // nodes send their backlogs independently
      if (!signal.aborted) publish(log);
    }, renderInterval);
  };
  while (!signal.aborted) {
    const buffer = new LogBuffer();
    try {
      await readLines(path, signal, (records) => {
        for (const record of records) buffer.add(record);
        update({ lines: buffer.lines, isCut: buffer.isCut, state: "Live" });
      });
      return update({ ...log, state: "Ended" });
    } catch (cause) {
      const error = toAPIError(cause);
      update({ ...log, state: error.isTemporary ? "Reconnecting" : "Ended", error: error.message });
      if (!error.isTemporary) return;
      await sleep(retryDelay);
    }
  }
}

/** Follows a log, starting with the last lines of each task. Also returns a function that reconnects. */
export function useLog(source: LogSource, tail: number): [Log, () => void] {
  const [log, setLog] = useState<Log & { query?: string }>(connecting);
  const [attempt, setAttempt] = useState(0);
  const query = JSON.stringify({ follow: true, ...source, tail });
  const path = `/v1/logs?${new URLSearchParams({ query })}`;
  useStream((signal) => follow(path, signal, (next) => setLog({ ...next, query })), [query, attempt]);
  return [log.query === query ? log : connecting, () => setAttempt(attempt + 1)];
}
