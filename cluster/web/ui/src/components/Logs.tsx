import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type LogLine, type LogSource, useLog } from "../api/logs";
import { count, formatClock } from "../format";
import { useParameter } from "../router";
import { taskName } from "../status";
import { Card, Empty, Search } from "./layout";
import { Badge } from "./text";

const lineHeight = 20; // as in the style sheet
const renderedLines = 80;
const overscan = 15;
const defaultTail = 1000;
const tails = [defaultTail, 10_000, 100_000];

function searchPattern(search: string) {
  return search ? new RegExp(`(${search.replace(/[^\w\s]/g, "\\$&")})`, "i") : undefined;
}

export function Logs({ source }: { source: LogSource }) {
  const [search] = useParameter("q");
  const [tail, setTail] = useParameter("tail");
  const [following, setFollowing] = useState(true);
  const [log, reconnect] = useLog(source, Number(tail) || defaultTail);
  const pattern = useMemo(() => searchPattern(search), [search]);
  const lines = useMemo(
    () => (pattern ? log.lines.filter(({ text }) => pattern.test(text)) : log.lines),
    [log, pattern],
  );
  const tools = (
    <>
      <Badge status={log.state} />
      <span class="muted">
        {pattern && `${lines.length.toLocaleString("en-US")} of `}
        {count(log.lines.length, "line")}
      </span>
      <Search label="Search logs" />
      <select aria-label="Lines to load" value={tail || defaultTail} onChange={(e) => setTail(e.currentTarget.value)}>
        {tails.map((n) => (
          <option value={n}>Last {count(n, "line")}</option>
        ))}
      </select>
      {log.state === "Ended" ? (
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
      {lines.length > 0 ? (
        <Viewport
          lines={lines}
          pattern={pattern}
          showTask={!source.task}
          following={following}
          onFollow={setFollowing}
        />
      ) : (
        <Empty icon="search" title={pattern ? "No matching lines" : "No output"} />
      )}
    </Card>
  );
}

interface ViewportProps {
  lines: LogLine[];
  pattern?: RegExp;
  showTask: boolean;
  following: boolean;
  onFollow: (following: boolean) => void;
}

/** Renders only the lines near the scroll position. */
function Viewport({ lines, pattern, showTask, following, onFollow }: ViewportProps) {
  const element = useRef<HTMLDivElement>(null);
  const [top, setTop] = useState(0);
  useLayoutEffect(() => {
    if (following && element.current) element.current.scrollTop = element.current.scrollHeight;
  }, [following, lines.length]);
  const onScroll = ({ scrollTop, scrollHeight, clientHeight }: HTMLElement) => {
    setTop(scrollTop);
    onFollow(scrollHeight - scrollTop - clientHeight < lineHeight);
  };
  const wanted = following ? lines.length : Math.floor(top / lineHeight) - overscan;
  const first = Math.max(0, Math.min(wanted, lines.length - renderedLines));
  return (
    <div
      class="log"
      role="log"
      aria-label="Log lines"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it
      tabIndex={0}
      aria-live="off"
      ref={element}
      onScroll={(e) => onScroll(e.currentTarget)}
    >
      <div style={{ height: `${lines.length * lineHeight}px`, paddingTop: `${first * lineHeight}px` }}>
        {lines.slice(first, first + renderedLines).map((line, i) => (
          <div key={first + i} class="line" data-stream={line.stream}>
            <time title={line.time}>{formatClock(line.time)}</time>
            {showTask && <b>{taskName(line.task)}</b>}
            {pattern ? line.text.split(pattern).map((part, j) => (j % 2 ? <mark>{part}</mark> : part)) : line.text}
          </div>
        ))}
      </div>
    </div>
  );
}
