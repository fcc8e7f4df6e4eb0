import { useQuery } from "../api/query";
import type { ClusterNode } from "../api/types";
import { Card, Empty, Facts, Loaded, NodeErrors, PageHeader, Table } from "../components/layout";
import { Badge, Dash, StackLink } from "../components/text";
import { UsageHistory } from "../components/UsageHistory";
import { formatBytes, humanize, parseBytes } from "../format";
import { taskHref } from "../router";
import { nodeStatus, taskName } from "../status";
import { labelsOf, NodeAction, usageMeters } from "./Nodes";

function Load({ node }: { node: ClusterNode }) {
  const query = useQuery("usage/nodes", { node: node.id }, 5000);
  const reserved = {
    "Reserved CPU": `${node.reservedCPU} of ${node.cpu}`,
    "Reserved memory": `${formatBytes(parseBytes(node.reservedMemory))} of ${formatBytes(parseBytes(node.memory))}`,
  };
  return (
    <Card title="Current use">
      <NodeErrors answers={query.data} />
      <Loaded query={query}>
        {([use]) => {
          const meters =
            use && !use.error ? Object.entries(usageMeters).map(([label, meter]) => [label, meter(use)]) : [];
          return <Facts facts={{ ...Object.fromEntries(meters), ...reserved }} />;
        }}
      </Loaded>
    </Card>
  );
}

function Disk({ node }: { node: string }) {
  const query = useQuery("disk", { node }, "never"); // it walks directories
  return (
    <Card title="Disk space">
      <NodeErrors answers={query.data} />
      <Loaded query={query}>
        {([disk]) => (
          <Table
            rows={disk?.uses ?? []}
            rowKey={(use) => use.kind}
            columns={{
              Data: (use) => (
                <>
                  <strong>{humanize(use.kind)}</strong>
                  <small class="clip" title={use.path}>
                    {use.path}
                  </small>
                </>
              ),
              Used: (use) => (use.partial ? "At least " : "") + formatBytes(use.used),
              Free: (use) => (use.size > 0 ? `${formatBytes(use.free)} of ${formatBytes(use.size)}` : <Dash />),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Details({ node }: { node: ClusterNode }) {
  return (
    <>
      <PageHeader
        title={node.name}
        actions={<NodeAction node={node} />}
        badges={
          <>
            <Badge status={nodeStatus(node)} />
            {node.availability && <Badge status={node.availability === "drain" ? "Drained" : "Paused"} />}
          </>
        }
      >
        {[humanize(node.role ?? "server"), node.addr, node.platform, ...labelsOf(node)].filter(Boolean).join(" · ")}
      </PageHeader>
      <Load node={node} />
      <UsageHistory scope={{ node: node.id }} />
      <div class="split">
        <Disk node={node.id} />
        <Card title="Tasks">
          <Table
            rows={node.tasks}
            rowKey={(id) => id}
            empty={<Empty icon="task" title="No tasks" />}
            columns={{
              Task: (id) => (
                <a class="name" href={taskHref(id)}>
                  {taskName(id)}
                </a>
              ),
              Stack: (id) => <StackLink name={id.slice(0, id.indexOf("/"))} />,
            }}
          />
        </Card>
      </div>
    </>
  );
}

export function NodePage({ name }: { name: string }) {
  return (
    <Loaded query={useQuery("node", { node: name })} title={name}>
      {(node) => <Details node={node} />}
    </Loaded>
  );
}
