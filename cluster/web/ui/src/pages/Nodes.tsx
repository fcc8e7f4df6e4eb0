import { useQuery } from "../api/query";
import type { ClusterNode } from "../api/types";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, Meter, Time } from "../components/text";
import { count, formatBytes, humanize, matches, parseBytes } from "../format";
import { useParameter } from "../router";
import { nodeStatus } from "../status";

function labelsOf(node: ClusterNode) {
  return Object.entries(node.labels ?? {}).map(([key, value]) => `${key}=${value}`);
}

const columns = {
  Node: (n: ClusterNode) => (
    <>
      <strong>{n.name}</strong>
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
  "Reserved CPU": (n: ClusterNode) => (
    <Meter tone="busy" value={Number(n.reservedCPU)} total={Number(n.cpu)} label={`${n.reservedCPU} of ${n.cpu}`} />
  ),
  "Reserved memory": (n: ClusterNode) => {
    const [value, total] = [parseBytes(n.reservedMemory), parseBytes(n.memory)];
    return <Meter tone="busy" value={value} total={total} label={`${formatBytes(value)} of ${formatBytes(total)}`} />;
  },
  Actions: (n: ClusterNode) => (
    <Action key={n.availability} operation={{ kind: n.availability ? "node.resume" : "node.drain", node: n.id }} />
  ),
};

export function NodesPage() {
  const [search] = useParameter("q");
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
              columns={columns}
              empty={<Empty icon="search" title="No matching nodes" />}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}
