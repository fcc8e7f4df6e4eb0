import { type ComponentChildren, Fragment } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { APIError } from "../api/client";
import { type Query, refresh } from "../api/query";
import { formatDay } from "../format";
import { useParameter } from "../router";
import { Icon, type IconName } from "./Icon";
import { Message } from "./text";

interface Titled {
  title: string;
  children?: ComponentChildren;
}

export function PageHeader({
  title,
  badges,
  actions,
  children,
}: Titled & { badges?: ComponentChildren; actions?: ComponentChildren }) {
  useEffect(() => {
    document.title = `${title} · gitopsd`;
  }, [title]);
  return (
    <header class="page-header">
      <div>
        <div class="row">
          <h1>{title}</h1>
          {badges}
        </div>
        <p class="muted">{children}</p>
      </div>
      <div class="row">{actions}</div>
    </header>
  );
}

export function Card({ title, tools, children }: Titled & { tools?: ComponentChildren }) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="row">{tools}</div>
      </header>
      {children}
    </section>
  );
}

/** A row of labeled values. */
export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts padded">
      {Object.entries(facts).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Names the nodes that are missing from a response. */
export function NodeErrors({ answers = [] }: { answers?: { node: string; error?: string }[] }) {
  return (
    <>
      {answers
        .filter(({ error }) => error)
        .map(({ node, error }) => (
          <p key={node} class="banner warn">
            No data from {node}: {error}
          </p>
        ))}
    </>
  );
}

export function Empty({ icon, title, action, children }: Titled & { icon: IconName; action?: ComponentChildren }) {
  return (
    <div class="empty">
      <span class={`emblem ${icon === "good" ? "good" : "neutral"}`}>
        <Icon name={icon} />
      </span>
      <h2>{title}</h2>
      {children && <p class="muted">{children}</p>}
      {action}
    </div>
  );
}

export function NotFound() {
  return (
    <Empty icon="search" title="Page not found">
      <a href="#/">Go to the overview</a>
    </Empty>
  );
}

const errorTitles: Record<number, string> = { 403: "No access", 404: "Not found", 409: "Not available" };

function ErrorState({ error }: { error: APIError }) {
  return (
    <div class="empty" role="alert">
      <span class="emblem warn">
        <Icon name="warn" />
      </span>
      <h2>{errorTitles[error.status] ?? "Failed to load"}</h2>
      <p class="muted">
        <Message text={error.message} />
      </p>
      {error.isTemporary && (
        <button type="button" onClick={refresh}>
          Try again
        </button>
      )}
    </div>
  );
}

interface LoadedProps<T> {
  query: Query<T>;
  /** Heads the error, if the children are a whole page. */
  title?: string;
  children: (data: T) => ComponentChildren;
}

/** Shows a query's data, its error, or a placeholder while it loads. */
export function Loaded<T>({ query, title, children }: LoadedProps<T>) {
  if (query.data !== undefined) {
    const failedOnServer = query.error && query.error.status > 0; // the page's banner covers a lost connection
    return (
      <>
        {failedOnServer && <p class="banner warn">Not updated: {query.error?.message}</p>}
        {children(query.data)}
      </>
    );
  }
  if (query.error)
    return (
      <>
        {title && <PageHeader title={title} />}
        <ErrorState error={query.error} />
      </>
    );
  return (
    <div class="skeleton" role="status" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  );
}

/** Edits the link's parameter q. */
export function Search({ label }: { label: string }) {
  const [value, setValue] = useParameter("q");
  return (
    <label class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(e) => setValue(e.currentTarget.value)}
      />
      <kbd>/</kbd>
    </label>
  );
}

/** Returns the first items of a list, and a button that shows more. */
export function usePaging<T>(items: T[], initial: number): [T[], ComponentChildren] {
  const [limit, setLimit] = useState(initial);
  const more = items.length > limit && (
    <button type="button" class="more" onClick={() => setLimit(limit + 200)}>
      Show more ({items.length - limit} hidden)
    </button>
  );
  return [items.slice(0, limit), more];
}

interface ByDayProps<T> {
  items: T[];
  limit: number;
  timeOf: (item: T) => string;
  keyOf: (item: T) => string;
  children: (item: T) => ComponentChildren;
}

/** Lists sorted items under a heading for each day. */
export function ByDay<T>({ items, limit, timeOf, keyOf, children }: ByDayProps<T>) {
  const [shown, more] = usePaging(items, limit);
  const days = shown.map((item) => formatDay(timeOf(item)));
  return (
    <>
      {shown.map((item, i) => (
        <Fragment key={keyOf(item)}>
          {days[i] !== days[i - 1] && <h3 class="day">{days[i]}</h3>}
          {children(item)}
        </Fragment>
      ))}
      {more}
    </>
  );
}

interface TableProps<T> {
  rows: T[];
  rowKey: (row: T) => string;
  /** Cell renderers by heading. */
  columns: Record<string, (row: T) => ComponentChildren>;
  empty?: ComponentChildren;
}

export function Table<T>({ rows, rowKey, columns, empty }: TableProps<T>) {
  const [shown, more] = usePaging(rows, 50);
  if (rows.length === 0) return <>{empty}</>;
  return (
    <div class="scroll">
      <table>
        <thead>
          <tr>
            {Object.keys(columns).map((heading) => (
              <th scope="col" data-label={heading}>
                {heading}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {shown.map((row) => (
            <tr key={rowKey(row)}>
              {Object.entries(columns).map(([heading, cell]) => (
                <td data-label={heading}>
                  <div>{cell(row)}</div>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </div>
  );
}
