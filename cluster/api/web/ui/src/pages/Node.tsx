import { useQuery } from "../api/query";
import type { ClusterNode } from "../api/types";
import { useIntervals } from "../components/Chart";
import { Card, Empty, Facts, Loaded, NodeErrors, PageHeader, Table } from "../components/layout";
import { coresOf } from "../components/metrics";
import { Badge, Dash, Meter } from "../components/text";
import { UsageHistory } from "../components/UsageHistory";
import { count, formatBytes, humanize, parseBytes } from "../format";
import { taskHref, useParameter } from "../router";
import { nodeStatus } from "../status";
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

function Use({ value, limit, format }: { value?: number; limit?: number; format: (value: number) => string }) {
  if (value === undefined) return <Dash />;
  if (!limit) return <span title="No limit">{format(value)}</span>;
  const label = `${format(value)} of ${format(limit)}`;
  return <Meter value={value} total={limit} label={label} tone={value < 0.9 * limit ? "busy" : "bad"} />;
}

const formatCores = (cores: number) => `${Number((100 * cores).toFixed(1))}%`;

/** Lists the containers by their use, and then the tasks that have none. */
function Containers({ node }: { node: ClusterNode }) {
  const [order, setOrder] = useParameter("by");
  const stats = useQuery("stats", { node: node.id }, 3000);
  const interval = useIntervals(stats, 1).at(-1);
  const running = (interval?.after ?? stats.data)?.containers ?? [];
  const rows = running.map((c) => ({ ...c, cores: coresOf(c, interval?.before) }));
  const others = node.tasks.filter((task) => !running.some((c) => c.task === task));
  const key = order === "cpu" ? "cores" : "memoryWorkingSet";
  const error = stats.error?.message ?? stats.data?.errors?.[node.name];
  const tools = (
    <select aria-label="Order" value={order} onChange={(e) => setOrder(e.currentTarget.value)}>
      <option value="">By memory</option>
      <option value="cpu">By CPU</option>
    </select>
  );
  return (
    <Card title="Containers" tools={tools}>
      {error && <p class="banner warn">Not measured: {error}</p>}
      <Table
        rows={rows.sort((a, b) => (b[key] ?? -1) - (a[key] ?? -1))}
        rowKey={(c) => `${c.task} ${c.container}`}
        empty={<Empty icon="task" title="No measured containers" />}
        columns={{
          Task: (c) => (
            <>
              <a class="name" href={taskHref(c.task)}>
                {c.task}
              </a>
              <small>{c.container !== c.service && c.container}</small>
            </>
          ),
          Memory: (c) => <Use value={c.memoryWorkingSet} limit={c.memoryLimit} format={formatBytes} />,
          CPU: (c) => <Use value={c.cores} limit={c.cpuLimit} format={formatCores} />,
        }}
      />
      {others.length > 0 && (
        <details class="folded">
          <summary class="muted">{count(others.length, "other task")}</summary>
          <div class="row padded">
            {others.map((task) => (
              <a class="name" href={taskHref(task)}>
                {task}
              </a>
            ))}
          </div>
        </details>
      )}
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
      <Containers node={node} />
      <UsageHistory scope={{ node: node.id }} />
      <Disk node={node.id} />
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
