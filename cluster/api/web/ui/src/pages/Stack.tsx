import type { FunctionComponent } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { useQuery } from "../api/query";
import type { Overview, Stack } from "../api/types";
import { type Concern, display } from "../attention";
import { useCluster } from "../cluster";
import { Action, ServiceActions } from "../components/Action";
import { Concerns } from "../components/Concerns";
import { Graph } from "../components/Graph";
import { Logs } from "../components/Logs";
import { Card, Empty, Loaded, NotFound, PageHeader, Table } from "../components/layout";
import { Badge, CommitID, Dash, ImageName, Message, Meter, ServiceLink, State, Time } from "../components/text";
import { humanize } from "../format";
import { href } from "../router";
import { findReason } from "../status";
import { Changes, useChangeCount } from "./Changes";
import { Events } from "./Events";
import { Files } from "./Files";
import { History } from "./History";
import { Rollouts } from "./Rollout";
import { Sites } from "./Sites";
import { Tasks } from "./Task";
import { Volumes } from "./Volumes";

interface Props {
  stack: Stack;
}

const tabs = new Map<string, FunctionComponent<Props>>([
  ["summary", Summary],
  ["rollout", Rollouts],
  ["changes", Changes],
  ["files", Files],
  ["policy", Findings],
  ["history", History],
  ["tasks", ({ stack }) => <Tasks title="Tasks" tasks={stack.services.flatMap(({ tasks = [] }) => tasks)} />],
  [
    "logs",
    ({ stack }) => (
      <Logs
        source={{ stack: stack.name }}
        services={stack.services.map(({ name }) => name)}
        tasks={stack.services.flatMap(({ tasks = [] }) => tasks)}
      />
    ),
  ],
  ["volumes", ({ stack }) => <Volumes stack={stack.name} />],
  ["events", ({ stack }) => <Events stack={stack.name} />],
]);

/** Lists the stack's concerns. A stack that is ready may also have remarks, such as a kept service. */
function stackConcerns(stack: Stack, overview: Overview): Concern[] {
  const remarks = stack.ready ? (stack.reasons ?? []) : [];
  return [
    ...(stack.causes ?? [])
      .filter(({ reason }) => reason !== "cluster.no-leader")
      .map((c) => display(c, overview, true)),
    ...remarks
      .filter(({ id }) => !stack.concerns.some(({ reason }) => reason === id))
      .map((reason): Concern => ({ tone: "neutral", reason })),
  ];
}

function Summary({ stack }: Props) {
  const routes = useQuery("routes", { stack: stack.name });
  const concerns = stackConcerns(stack, useCluster().overview);
  return (
    <>
      {concerns.length > 0 && (
        <div class="card">
          <Concerns concerns={concerns} />
        </div>
      )}
      {stack.services.length > 0 && (
        <div class="card">
          <Graph stack={stack} routes={routes.data ?? []} />
        </div>
      )}
      <Card title="Services">
        <Table
          rows={stack.services}
          rowKey={(s) => s.name}
          empty={
            <Empty icon="service" title="Not deployed">
              Services appear once a revision is accepted.
            </Empty>
          }
          columns={{
            Service: (s) => <ServiceLink stack={s.stack} name={s.name} />,
            Health: (s) => <State of={s} />,
            Tasks: (s) => (s.schedule ? <Dash /> : <Meter value={s.ready} total={s.desired} />),
            Image: (s) => <ImageName name={s.displayImage ?? s.image} />,
            Revision: (s) => <CommitID revision={s.revision} />,
            Actions: (s) => <ServiceActions stack={stack} service={s.name} />,
          }}
        />
      </Card>
      {stack.sites && <Sites stack={stack.name} />}
    </>
  );
}

function Findings({ stack }: Props) {
  const severities = ["error", "warn", "notice"];
  const rows = (stack.problems ?? []).toSorted(
    (a, b) => severities.indexOf(a.severity) - severities.indexOf(b.severity),
  );
  return (
    <Card title="Policy and file findings">
      <Table
        rows={rows}
        rowKey={(p) => JSON.stringify(p)}
        empty={
          <Empty icon="good" title="No findings">
            Nothing was reported for this stack's files.
          </Empty>
        }
        columns={{
          Severity: (p) => <Badge status={p.severity} />,
          Message: (p) => (
            <>
              <Message text={p.message} />
              <small>{p.rule}</small>
            </>
          ),
          Location: (p) => (p.file ? <code>{p.line ? `${p.file}:${p.line}` : p.file}</code> : <Dash />),
        }}
      />
    </Card>
  );
}

function Header({ stack }: Props) {
  const { name, outcome } = stack;
  const action = (kind: string, primary = false) => (
    <Action key={kind} operation={{ kind, stack: name }} primary={primary} />
  );
  const isRolledBack = outcome.kind === "RolledBack" && !stack.label; // another rollback would only pin it
  const actions = (
    <>
      {findReason(stack, "stack.approval") && action("approve", true)}
      {action("sync")}
      {stack.suspended ? stack.canResume && action("resume") : action("suspend")}
      <ServiceActions stack={stack} />
      {stack.pinned ? action("unpin") : stack.rollbackTargets && !isRolledBack && action("rollback")}
    </>
  );
  return (
    <PageHeader
      title={name}
      actions={actions}
      badges={
        <>
          <State of={stack} />
          <Badge status={stack.sync} />
        </>
      }
    >
      Source {stack.source}
      {stack.node && ` · Node ${stack.node}`}
      {outcome.revision.commit && (
        <>
          {" "}
          · <CommitID revision={outcome.revision} /> {humanize(stack.label ?? outcome.kind ?? "Started")}{" "}
          <Time at={outcome.ended ?? outcome.started} />
        </>
      )}
    </PageHeader>
  );
}

function Tabs({ stack, current }: Props & { current: string }) {
  const counters: Record<string, number | undefined> = {
    rollout: stack.services.filter(({ step }) => step).length,
    changes: useChangeCount(stack),
    policy: stack.problems?.length,
  };
  const isViewer = useCluster().identity.role === "viewer";
  const nav = useRef<HTMLElement>(null);
  useEffect(() => {
    const strip = nav.current;
    const tab = strip?.querySelector("[aria-current]");
    if (!strip || !tab) return;
    // scrollIntoView would also scroll the page.
    const observer = new ResizeObserver(() => {
      const { left, width } = tab.getBoundingClientRect();
      strip.scrollLeft += left - strip.getBoundingClientRect().left - (strip.clientWidth - width) / 2;
    });
    for (const element of [strip, ...strip.children]) observer.observe(element);
    return () => observer.disconnect();
  }, [current]);
  return (
    <nav class="tabs" aria-label="Stack" ref={nav}>
      {[...tabs.keys()]
        .filter((tab) => tab !== "files" || !isViewer)
        .map((tab) => (
          <a key={tab} href={href("stacks", stack.name, tab)} aria-current={tab === current ? "page" : undefined}>
            {humanize(tab)}
            {!!counters[tab] && <span class="counter neutral">{counters[tab]}</span>}
          </a>
        ))}
    </nav>
  );
}

export function StackPage({ name, tab = "summary" }: { name: string; tab?: string }) {
  const Content = tabs.get(tab) ?? NotFound;
  const query = useQuery("stack", { stack: name });
  return (
    <Loaded query={query} title={name}>
      {(stack) => (
        <>
          <Header stack={stack} />
          <Tabs stack={stack} current={tab} />
          <Content stack={stack} />
        </>
      )}
    </Loaded>
  );
}
