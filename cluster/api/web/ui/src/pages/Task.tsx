import { useQuery } from "../api/query";
import type { Task } from "../api/types";
import { useCluster } from "../cluster";
import { Concerns } from "../components/Concerns";
import { Logs } from "../components/Logs";
import { Card, Empty, Facts, Loaded, PageHeader, Table } from "../components/layout";
import { UsageCharts } from "../components/metrics";
import { Terminal } from "../components/Terminal";
import { Badge, CommitID, Dash, ImageName, NodeLink, ServiceLink, StackLink, Time } from "../components/text";
import { taskHref, useParameter } from "../router";
import { taskStatus } from "../status";

const facts = {
  Node: (t: Task) => <NodeLink name={t.nodeName} />,
  Image: (t: Task) => <ImageName name={t.image} />,
  Revision: (t: Task) => <CommitID revision={t.revision} />,
  Address: (t: Task) => Object.values(t.addrs ?? {}).join(", ") || <Dash />,
  Restarts: (t: Task) => (t.report.attempt ?? 1) - 1,
  Created: (t: Task) => <Time at={t.made} />,
};

export function Tasks({ title, tasks }: { title: string; tasks: Task[] }) {
  return (
    <Card title={title}>
      <Table
        rows={tasks}
        rowKey={(t) => t.id}
        empty={<Empty icon="task" title={`No ${title.toLowerCase()}`} />}
        columns={{
          Task: (t) => (
            <>
              <a class="name" href={taskHref(t.id)}>
                {t.id}
              </a>
              <small>{t.report.reason?.message}</small>
            </>
          ),
          Status: (t) => <Badge status={taskStatus(t)} />,
          ...facts,
        }}
      />
    </Card>
  );
}

function Details({ task }: { task: Task }) {
  const { reason, phase } = task.report;
  return (
    <div class="card">
      <Facts facts={Object.fromEntries(Object.entries(facts).map(([label, value]) => [label, value(task)]))} />
      {reason && <Concerns concerns={[{ tone: "neutral", reason }]} />}
      {phase === "running" && <UsageCharts scope={{ task: task.id }} groups={{ Now: [task.id] }} />}
    </div>
  );
}

export function TaskPage({ stack, name }: { stack: string; name: string }) {
  const id = `${stack}/${name}`;
  const [previous, setPrevious] = useParameter("previous");
  const query = useQuery("stack", { stack });
  const task = query.data?.services.flatMap(({ tasks = [] }) => tasks).find((t) => t.id === id);
  const joined = query.data?.services.find((service) => service.name === task?.service)?.joined ?? [];
  const canExec = useCluster().identity.operations.includes("exec");
  const hasRestarted = (task?.report.attempt ?? 1) > 1;
  const toggle = hasRestarted && (
    <button type="button" aria-pressed={!!previous} onClick={() => setPrevious(previous ? "" : "1")}>
      Logs of the previous attempt
    </button>
  );
  return (
    <Loaded query={query} title={id}>
      {() => (
        <>
          <PageHeader title={name} badges={<Badge status={task ? taskStatus(task) : "Removed"} />} actions={toggle}>
            Task of <StackLink name={stack} />
            {task && (
              <>
                {" "}
                / <ServiceLink stack={stack} name={task.service} />
              </>
            )}
            {!task && " · Logs of recent failures outlive their tasks."}
          </PageHeader>
          {task && <Details task={task} />}
          {canExec && (
            <Terminal task={id} containers={task?.report.phase === "running" ? [task.service, ...joined] : []} />
          )}
          <Logs
            source={{ stack, task: id, previous: !!previous, follow: !!task && !previous }}
            tasks={task ? [task] : []}
          />
        </>
      )}
    </Loaded>
  );
}
