import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { styledSpans } from "../ansi";
import { type LogLine, type LogSource, useLog } from "../api/logs";
import type { Task } from "../api/types";
import { count, formatDateTime } from "../format";
import { useParameter } from "../router";
import { taskName } from "../status";
import { Store, useStore } from "../store";
import { Card, Empty, Search } from "./layout";
import { Badge } from "./text";

const lineHeight = 20; // as in the style sheet
const renderedLines = 80;
/** Wrapped lines differ in height, so they are shown in pages instead of at the scroll position. */
const wrappedPage = 500;
const overscan = 15;
const defaultTail = 1000;
const tails = [defaultTail, 10_000, 100_000];

const phoneQuery = matchMedia("(max-width: 760px)"); // as in the style sheet
const isPhone = new Store(phoneQuery.matches);
phoneQuery.addEventListener("change", ({ matches }) => isPhone.set(matches));

function searchPattern(search: string) {
  return search ? new RegExp(`(${search.replace(/[^\w\s]/g, "\\$&")})`, "i") : undefined;
}

/** With a start, a query also reads the tasks that an update has replaced. */
const everSince = new Date(1000).toISOString();

/** Returns the time before which lines may be missing, because a replica has filled its tail. */
function findCut(lines: LogLine[], tail: number) {
  const replicas = Map.groupBy(lines, ({ task }) => task.replace(/\.\d+$/, ""));
  const firsts = [...replicas.values()].flatMap((own) => (own.length >= tail ? own.slice(0, 1) : []));
  return firsts.sort((a, b) => b.milliseconds - a.milliseconds)[0]?.time;
}

function download(lines: LogLine[], name: string) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(
    new Blob(
      lines.map(({ time, task, text }) => `${time} ${task} ${text}\n`),
      { type: "text/plain" },
    ),
  );
  link.download = `${name.replaceAll("/", "-")}.log`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

interface LogsProps {
  source: LogSource;
  /** The user can select one of these. */
  services?: string[];
  tasks: Task[];
}

export function Logs({ source: whole, services = [], tasks }: LogsProps) {
  const [service, setService] = useParameter("service");
  const [chosenWrap, setWrap] = useParameter("wrap");
  const wrapsByDefault = useStore(isPhone);
  const wrap = chosenWrap ? chosenWrap === "1" : wrapsByDefault;
  const [until, setUntil] = useParameter("until");
  const source: LogSource = {
    ...(!whole.task && { since: everSince }),
    ...whole,
    ...(services.includes(service) && { service }),
    ...(until && { until, follow: false }),
  };
  const [search] = useParameter("q");
  const [tail, setTail] = useParameter("tail");
  const [following, setFollowing] = useState(true);
  const size = Number(tail) || defaultTail;
  const [log, reconnect] = useLog(source, size);
  const cut = useMemo(() => findCut(log.lines, size) ?? (log.isCut ? log.lines[0]?.time : undefined), [log, size]);
  // A burst of lines with the same time can fill the whole tail.
  const loadEarlier = () => (cut === until ? setTail(String(10 * size)) : setUntil(cut ?? ""));
  const pattern = useMemo(() => searchPattern(search), [search]);
  const lines = useMemo(
    () => (pattern ? log.lines.filter(({ text }) => pattern.test(text)) : log.lines),
    [log, pattern],
  );
  const unreachable = new Set(
    tasks
      .filter(
        ({ service, report }) => report.reason?.id === "task.node-gone" && service === (source.service ?? service),
      )
      .map(({ nodeName }) => nodeName),
  );
  const tools = (
    <>
      <Badge status={log.state} />
      <span class="muted">
        {pattern && `${lines.length.toLocaleString("en-US")} of `}
        {count(log.lines.length, "line")}
      </span>
      <Search label="Search logs" />
      {services.length > 1 && (
        <select aria-label="Service" value={source.service ?? ""} onChange={(e) => setService(e.currentTarget.value)}>
          <option value="">All services</option>
          {services.map((name) => (
            <option value={name}>{name}</option>
          ))}
        </select>
      )}
      <select aria-label="Lines to load" value={tail || defaultTail} onChange={(e) => setTail(e.currentTarget.value)}>
        {[...new Set([...tails, size])].map((n) => (
          <option value={n}>Last {count(n, "line")}</option>
        ))}
      </select>
      <label class="row muted">
        Until
        <input
          type="datetime-local"
          step={1}
          value={until && formatDateTime(until).replace(" ", "T")}
          onChange={({ currentTarget: { value } }) => setUntil(value && new Date(value).toISOString())}
        />
      </label>
      <button type="button" aria-pressed={wrap} onClick={() => setWrap(wrap ? "0" : "1")}>
        Wrap
      </button>
      <button
        type="button"
        disabled={lines.length === 0}
        onClick={() => download(lines, source.task ?? [source.stack, source.service].filter(Boolean).join("/"))}
      >
        Download
      </button>
      {until && !whole.since ? (
        <button type="button" onClick={() => setUntil("")}>
          Newest lines
        </button>
      ) : log.state === "Ended" ? (
        <button type="button" onClick={reconnect}>
          Reload
        </button>
      ) : (
        <button type="button" aria-pressed={following} onClick={() => setFollowing(!following)}>
          Follow
        </button>
      )}
    </>
  );
  return (
    <Card title="Logs" tools={tools}>
      {log.error && <p class="banner warn">{log.error}</p>}
      {[...unreachable].map((node) => (
        <p class="banner warn">The output of the tasks on {node} is missing, because that node is unreachable.</p>
      ))}
      {cut && (
        <button type="button" class="more" onClick={loadEarlier}>
          Load the lines before {formatDateTime(cut)}
        </button>
      )}
      {lines.length > 0 ? (
        <Viewport
          key={wrap ? `wrapped ${search}` : ""}
          wrap={wrap}
          lines={lines}
          pattern={pattern}
          showTask={!source.task}
          following={following}
          onFollow={setFollowing}
        />
      ) : (
        <Empty icon="search" title={pattern ? "No matching lines" : "No output"}>
          {pattern && cut && "Only the loaded lines were searched."}
          {whole.since && !pattern && "Nothing was written then, it is no longer kept, or its node is unreachable."}
        </Empty>
      )}
    </Card>
  );
}

interface ViewportProps {
  lines: LogLine[];
  pattern?: RegExp;
  showTask: boolean;
  wrap: boolean;
  following: boolean;
  onFollow: (following: boolean) => void;
}

/** Shows the matches of a search, or else the line's own colors. */
function lineContent({ text, styled }: LogLine, pattern?: RegExp) {
  if (pattern) return text.split(pattern).map((part, i) => (i % 2 ? <mark>{part}</mark> : part));
  return styled ? styledSpans(styled).map((span) => <span class={span.classes}>{span.text}</span>) : text;
}

/** Reports whether two lines have the same task and displayed time. */
function isSameMoment(line: LogLine, previous?: LogLine) {
  const second = ({ milliseconds }: LogLine) => Math.floor(milliseconds / 1000);
  return line.task === previous?.task && second(line) === second(previous);
}

/** Renders only the lines near the scroll position, or one page of wrapped lines. */
function Viewport({ lines, pattern, showTask, wrap, following, onFollow }: ViewportProps) {
  const element = useRef<HTMLDivElement>(null);
  const [top, setTop] = useState(0);
  const [pageEnd, setPageEnd] = useState(lines.length);
  useLayoutEffect(() => {
    if (!following || !element.current) return;
    element.current.scrollTop = element.current.scrollHeight;
    if (wrap) setPageEnd(lines.length);
  }, [following, lines.length, wrap]);
  const size = wrap ? wrappedPage : renderedLines;
  const scrolled = wrap ? pageEnd - size : Math.floor(top / lineHeight) - overscan;
  const first = Math.max(0, Math.min(following ? lines.length : scrolled, lines.length - size));
  const hasLater = wrap && first + size < lines.length;
  const onScroll = ({ scrollTop, scrollHeight, clientHeight }: HTMLElement) => {
    setTop(scrollTop);
    onFollow(scrollHeight - scrollTop - clientHeight < lineHeight && !hasLater);
  };
  const turnPage = (direction: number, label: string) => {
    const turn = () => {
      onFollow(false);
      setPageEnd(first + size + direction * size);
      requestAnimationFrame(() => element.current?.scrollTo(0, direction < 0 ? element.current.scrollHeight : 0));
    };
    return (
      <button type="button" class="more" onClick={turn}>
        {label}
      </button>
    );
  };
  return (
    <div
      class={wrap ? "log wrapped" : "log"}
      role="log"
      aria-label="Log lines"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it
      tabIndex={0}
      aria-live="off"
      ref={element}
      onScroll={(e) => onScroll(e.currentTarget)}
    >
      {wrap && first > 0 && turnPage(-1, "Earlier lines")}
      <div style={wrap ? {} : { height: `${lines.length * lineHeight}px`, paddingTop: `${first * lineHeight}px` }}>
        {lines.slice(first, first + size).map((line, i, shown) => (
          <div key={first + i} class="line" data-stream={line.stream}>
            <span class={isSameMoment(line, shown[i - 1]) ? "meta repeated" : "meta"}>
              <time title={line.time}>{formatDateTime(line.milliseconds)}</time>
              {showTask && <b>{taskName(line.task)}</b>}
            </span>
            {lineContent(line, pattern)}
          </div>
        ))}
      </div>
      {hasLater && turnPage(1, "Later lines")}
    </div>
  );
}
