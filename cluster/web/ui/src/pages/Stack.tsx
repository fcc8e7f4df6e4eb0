import type { FunctionComponent } from "preact";
import { useQuery } from "../api/query";
import type { Stack } from "../api/types";
import { type Concern, noticeConcern } from "../attention";
import { Action } from "../components/Action";
import { Concerns } from "../components/Concerns";
import { Graph } from "../components/Graph";
import { Logs } from "../components/Logs";
import { Card, Empty, Loaded, NotFound, PageHeader, Table } from "../components/layout";
import { Badge, CommitID, Dash, Message, Meter, Time } from "../components/text";
import { humanize } from "../format";
import { href, taskHref } from "../router";
import { blamedTask, diagnose, findReason } from "../status";
import { Changes } from "./Changes";
import { Events } from "./Events";
import { History } from "./History";
import { Rollouts } from "./Rollout";
import { Tasks } from "./Task";
import { Volumes } from "./Volumes";

interface Props {
  stack: Stack;
}

const tabs = new Map<string, FunctionComponent<Props>>([
  ["summary", Summary],
  ["rollout", Rollouts],
  ["changes", Changes],
  ["policy", Findings],
  ["history", History],
  ["tasks", ({ stack }) => <Tasks title="Tasks" services={stack.services} />],
  ["logs", ({ stack }) => <Logs source={{ stack: stack.name }} />],
  ["volumes", ({ stack }) => <Volumes stack={stack.name} />],
  ["events", ({ stack }) => <Events stack={stack.name} />],
]);

function stackConcerns(stack: Stack): Concern[] {
  const found = diagnose(stack);
  const reasons = stack.reasons?.filter(({ id }) => !found || id !== "rollout.progress") ?? [];
  const concerns = reasons.map((reason): Concern => {
    const task = blamedTask(stack.name, reason);
    const logs = task ? { label: "See logs", href: taskHref(task) } : undefined;
    if (reason !== found?.reason) return { tone: "neutral", reason, link: logs };
    const link = found.tab ? { label: found.next, href: href("stacks", stack.name, found.tab) } : logs;
    const operation = stack.outcome.kind === "RolledBack" ? { kind: "retry", stack: stack.name } : undefined;
    return { tone: found.tone, title: `${stack.name} ${found.headline}`, reason, link, operation };
  });
  return [...concerns, ...(stack.notices ?? []).map(noticeConcern)];
}

function Summary({ stack }: Props) {
  const routes = useQuery("routes", { stack: stack.name });
  const concerns = stackConcerns(stack);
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
            Service: (s) => <strong>{s.name}</strong>,
            Health: (s) => <Badge status={s.health} />,
            Tasks: (s) => (s.schedule ? <Dash /> : <Meter value={s.ready} total={s.desired} />),
            Image: (s) => <span class="mono">{s.image}</span>,
            Revision: (s) => <CommitID revision={s.revision} />,
            Actions: (s) => (
              <Action
                operation={{ kind: s.mode?.endsWith("job") ? "job.run" : "restart", stack: s.stack, service: s.name }}
              />
            ),
          }}
        />
      </Card>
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
  const actions = (
    <>
      {findReason(stack, "stack.approval") && action("approve", true)}
      {action("sync")}
      {action(stack.suspended ? "resume" : "suspend")}
      {stack.services.length > 0 && [action("restart"), action(stack.pinned ? "unpin" : "rollback")]}
    </>
  );
  return (
    <PageHeader
      title={name}
      actions={actions}
      badges={
        <>
          <Badge status={stack.health} />
          <Badge status={stack.sync} />
        </>
      }
    >
      Source {stack.source}
      {outcome.revision.commit && (
        <>
          {" "}
          · <CommitID revision={outcome.revision} /> {humanize(outcome.kind ?? "Started")}{" "}
          <Time at={outcome.ended ?? outcome.started} />
        </>
      )}
    </PageHeader>
  );
}

function Tabs({ stack, current }: Props & { current: string }) {
  const counters: Record<string, number | undefined> = {
    rollout: stack.services.filter(({ step }) => step).length,
    changes: stack.pending?.steps.length,
    policy: stack.problems?.length,
  };
  return (
    <nav class="tabs" aria-label="Stack">
      {[...tabs.keys()].map((tab) => (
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
  return (
    <Loaded query={useQuery("stack", { stack: name })}>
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
