import type { ComponentChildren } from "preact";
import type { Display, Revision } from "../api/types";
import { useCluster } from "../cluster";
import { formatDuration, humanize } from "../format";
import { href, logsHref } from "../router";
import { type Tone, toneOf } from "../status";

export function Badge({ status, tone = toneOf(status) }: { status: string; tone?: Tone }) {
  return <span class={`badge ${tone}`}>{humanize(status)}</span>;
}

/** Prints the state of a stack, service, job or site as the server words it. */
export function State({ of: { display } }: { of: { display: Display } }) {
  return <Badge status={display.text} tone={display.tone} />;
}

/** An image reference that wraps between its parts, and within a digest. */
export function ImageName({ name = "" }: { name?: string }) {
  return <span class="mono image">{name.match(/[^/@]{1,36}[/@]?|./g)?.map((part) => [part, <wbr />])}</span>;
}

export function Dash() {
  return <span class="muted">–</span>;
}

export function Time({ at }: { at?: string }) {
  const time = Date.parse(at ?? "");
  if (!(time > 0)) return <Dash />;
  const age = Date.now() - time;
  const relative = age < 0 ? `in ${formatDuration(age)}` : `${formatDuration(age)} ago`;
  return (
    <time dateTime={at} title={new Date(time).toString()}>
      {Math.abs(age) < 5000 ? "just now" : relative}
    </time>
  );
}

/** Shows a commit, after its tag if that is a version, like manifest.Revision.Short. */
export function CommitID({ revision }: { revision?: Revision }) {
  if (!revision?.commit) return <Dash />;
  const tag = revision.ref?.match(/^(v\d|\d+\.\d).*/)?.[0];
  return (
    <>
      {tag && [<strong>{tag}</strong>, " "]}
      <code title={revision.commit}>{revision.commit.slice(0, 8)}</code>
    </>
  );
}

/** A command that reads a log links to that log. */
function Command({ text }: { text: string }) {
  const [, subject, stack, name = ""] = /^gitopsctl logs (([a-z0-9][\w-]*)(?:\/([\w.-]+))?)$/.exec(text) ?? [];
  if (!stack) return <code>{text}</code>;
  return (
    <a class="command" href={logsHref(/\.\d+$/.test(name) ? { stack, task: subject } : { stack, service: name })}>
      <code>{text}</code>
    </a>
  );
}

/** Shows a message as text, with its `commands` in a fixed-width font. */
export function Message({ text = "" }: { text?: string }) {
  const short = text.replace(/(?:[^\s@(]+@|\b)sha(?:1|256):([0-9a-f]{8})\b/g, "$1"); // like api.ShortCommits
  return <>{short.split(/`([^`]+)`/).map((part, i) => (i % 2 ? <Command text={part} /> : part))}</>;
}

export function StackLink({ name }: { name: string }) {
  return (
    <a class="name" href={href("stacks", name)}>
      {name}
    </a>
  );
}

export function ServiceLink({ stack, name, withStack }: { stack: string; name: string; withStack?: boolean }) {
  return (
    <a class="name" href={href("services", stack, name)}>
      {withStack ? `${stack}/${name}` : name}
    </a>
  );
}

/** Links to a node's page, if the user may open it. */
export function NodeLink({ name }: { name?: string }) {
  const { identity } = useCluster();
  if (!name) return <Dash />;
  return identity.stacks ? (
    name
  ) : (
    <a class="name" href={href("nodes", name)}>
      {name}
    </a>
  );
}

export function isWebURL(url = "") {
  return /^https?:\/\//.test(url);
}

/** Links to a URL from a repository or forge, unless it has an unsafe scheme. */
export function ExternalLink({ url, children }: { url?: string; children: ComponentChildren }) {
  return isWebURL(url) ? (
    <a href={url} target="_blank" rel="noreferrer">
      {children}
    </a>
  ) : (
    <span>{children}</span>
  );
}

export function Meter({ value, total, label, tone }: { value: number; total: number; label?: string; tone?: string }) {
  return (
    <span class={`meter ${tone ?? (value >= total ? "good" : "warn")}`}>
      <span class="track">
        <span style={{ width: `${total > 0 ? Math.min(100, (100 * value) / total) : 0}%` }} />
      </span>
      {label ?? `${value}/${total}`}
    </span>
  );
}

/** What a restore costs besides the newer writes of its own stack. */
export function RestoreWarnings({ warnings = [] }: { warnings?: string[] }) {
  return (
    <>
      {[...new Set(warnings)].map((text) => (
        <p class="banner bad" key={text}>
          Warning: {text}.
        </p>
      ))}
    </>
  );
}
