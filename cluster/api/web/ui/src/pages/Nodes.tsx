import type { ComponentChildren } from "preact";
import { useQuery } from "../api/query";
import type { ClusterNode, NodeUsage } from "../api/types";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, Dash, Meter, NodeLink, Time } from "../components/text";
import { count, formatBytes, humanize, matches } from "../format";
import { useParameter } from "../router";
import { nodeStatus } from "../status";

export function labelsOf(node: ClusterNode) {
  return Object.entries(node.labels ?? {}).map(([key, value]) => `${key}=${value}`);
}

const columns = {
  Node: (n: ClusterNode) => (
    <>
      <NodeLink name={n.name} />
      <small>{[n.addr, n.platform, ...labelsOf(n)].filter(Boolean).join(" · ")}</small>
    </>
  ),
  Status: (n: ClusterNode) => (
    <>
      <Badge status={nodeStatus(n)} />{" "}
      {n.availability && <Badge status={n.availability === "drain" ? "Drained" : "Paused"} />}
      <small>{n.gone ? <Time at={n.gone.since} /> : n.stuck}</small>
    </>
  ),
  Role: (n: ClusterNode) => (
    <>
      {humanize(n.role ?? "server")}
      {n.vote && <small>{n.vote === "leads" ? "Leader" : "Voter"}</small>}
    </>
  ),
  Tasks: (n: ClusterNode) => n.tasks.length - (n.finishedTasks ?? 0),
};

/** Meters of what a machine really uses, by heading. */
export const usageMeters: Record<string, (use: NodeUsage) => ComponentChildren> = {
  CPU: (use) => (
    <Meter
      tone="busy"
      value={use.cores}
      total={use.totalCores}
      label={`${use.cores.toFixed(1)} of ${use.totalCores}`}
    />
  ),
  Memory: (use) => <BytesMeter value={use.memory} total={use.totalMemory} />,
  Disk: (use) => <BytesMeter value={use.disk} total={use.totalDisk} />,
};

function BytesMeter({ value, total }: { value: number; total: number }) {
  const whole = formatBytes(total);
  const part = formatBytes(value).replace(whole.slice(whole.indexOf(" ")), ""); // the same unit is named once
  return (
    <Meter tone={value > 0.9 * total ? "warn" : "busy"} value={value} total={total} label={`${part} of ${whole}`} />
  );
}

/** Offers to drain or resume a node. */
export function NodeAction({ node }: { node: ClusterNode }) {
  return (
    <Action
      key={node.availability}
      operation={{ kind: node.availability ? "node.resume" : "node.drain", node: node.id }}
    />
  );
}

export function NodesPage() {
  const [search] = useParameter("q");
  const usage = useQuery("usage/nodes", {}, 10_000);
  const usageColumns = Object.entries(usageMeters).map(([heading, meter]) => [
    heading,
    (n: ClusterNode) => {
      const use = usage.error ? undefined : usage.data?.find(({ node, error }) => node === n.name && !error);
      return use ? meter(use) : <Dash />;
    },
  ]);
  return (
    <>
      <PageHeader title="Nodes">
        Add a machine with <code>gitopsctl token create</code>.
      </PageHeader>
      <Loaded query={useQuery("nodes")}>
        {(nodes) => (
          <Card title={count(nodes.length, "node")} tools={<Search label="Filter nodes" />}>
            <Table
              rows={nodes.filter((n) => matches(search, n.name, n.addr, nodeStatus(n), ...labelsOf(n)))}
              rowKey={(n) => n.id}
              columns={{
                ...columns,
                ...Object.fromEntries(usageColumns),
                Actions: (n: ClusterNode) => <NodeAction node={n} />,
              }}
              empty={<Empty icon="search" title="No matching nodes" />}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}
