import type { StackSummary } from "../api/types";
import { concernsOf, needsAttention, toneOfConcern } from "../attention";
import { useCluster } from "../cluster";
import { Concerns } from "../components/Concerns";
import { LastDay } from "../components/Incidents";
import { Card, Empty, PageHeader, Search, Table } from "../components/layout";
import { NodeFilter } from "../components/NodeFilter";
import { Badge, CommitID, Dash, Meter, StackLink, State, Time } from "../components/text";
import { count, humanize, matches } from "../format";
import { href, useParameter } from "../router";
import { nodeStatus, tones } from "../status";
import { PullRequests } from "./Changes";
import { AddSource, Sources } from "./Sources";

function Stacks() {
  const { stacks, sources, concerns } = useCluster().overview;
  const worst = new Map(
    concerns
      .filter(needsAttention)
      .toReversed()
      .map((c) => [c.stack, toneOfConcern(c)]),
  );
  const urgency = (stack: StackSummary) => tones.indexOf(worst.get(stack.name) ?? stack.display.tone);
  const [search] = useParameter("q");
  const [node, setNode] = useParameter("node");
  const nodes = stacks.map((s) => s.node);
  const tools = (
    <>
      <NodeFilter nodes={nodes} value={node} onChange={setNode} />
      <Search label="Filter stacks" />
    </>
  );
  const rows = stacks
    .filter((s) => !node || !s.node || s.node === node)
    .filter((s) => !search || matches(search, s.name, s.source, s.display.text, humanize(s.sync)))
    .sort((a, b) => urgency(a) - urgency(b));
  const empty =
    stacks.length > 0 ? (
      <Empty icon="search" title="No matching stacks">
        Search by name, source or status.
      </Empty>
    ) : (
      <Empty icon="service" title="No stacks yet" action={sources.length === 0 && <AddSource primary />}>
        Each directory with a Compose file in a Git source becomes a stack.
      </Empty>
    );
  return (
    <Card title="Stacks" tools={tools}>
      <Table
        rows={rows}
        rowKey={(s) => s.name}
        empty={empty}
        columns={{
          Stack: (s) => <StackLink name={s.name} />,
          ...(nodes.some(Boolean) && { Node: (s: StackSummary) => s.node ?? <span class="muted">Any</span> }),
          Health: (s) => <State of={s} />,
          Sync: (s) => <Badge status={s.sync} />,
          Tasks: (s) => (s.desiredTasks > 0 ? <Meter value={s.readyTasks} total={s.desiredTasks} /> : <Dash />),
          "Last deployment": ({ outcome, label }) =>
            outcome.revision.commit ? (
              <>
                <CommitID revision={outcome.revision} /> {humanize(label ?? outcome.kind ?? "Started")}{" "}
                <Time at={outcome.ended ?? outcome.started} />
              </>
            ) : (
              <Dash />
            ),
          Source: (s) => s.source,
        }}
      />
    </Card>
  );
}

function Quorum() {
  const { nodes, overview } = useCluster();
  const voters = nodes.filter((node) => node.vote);
  const reachable = voters.filter((node) => nodeStatus(node) !== "unreachable").length;
  const spare = reachable - Math.floor(voters.length / 2) - 1;
  const tolerance = spare > 0 ? `Tolerates the loss of ${count(spare, "voter")}.` : "Losing a voter stops deployments.";
  return (
    <Card title="Quorum" tools={<a href={href("nodes")}>{count(nodes.length, "node")}</a>}>
      <div class="padded column tight">
        {voters.map((node) => (
          <div class="row" key={node.id}>
            <strong>{node.name}</strong>
            <span class="muted grow">{node.vote === "leads" ? "Leader" : "Voter"}</span>
            <Badge status={nodeStatus(node)} />
          </div>
        ))}
        <p class="muted">
          {reachable} of {count(voters.length, "voter")} reachable.{" "}
          {overview.noQuorum ? "There is no leader." : tolerance}
        </p>
      </div>
    </Card>
  );
}

export function OverviewPage() {
  const cluster = useCluster();
  const { stacks, noQuorum } = cluster.overview;
  const concerns = concernsOf(cluster);
  const hasPeers = cluster.nodes.length > 1;
  const healthy = stacks.filter((s) => s.display.tone === "good").length;
  const tasks = stacks.reduce((sum, s) => sum + s.readyTasks, 0);
  return (
    <>
      <PageHeader title="Overview">
        {count(stacks.length, "stack")} · {healthy} healthy · {count(tasks, "task")} ready
      </PageHeader>
      {concerns.length > 0 && (
        <Card title="Needs attention">
          <Concerns concerns={concerns} />
        </Card>
      )}
      {concerns.length === 0 && stacks.length > 0 && !noQuorum && (
        <div class="card">
          <Concerns concerns={[{ tone: "good", title: "Nothing needs attention" }]} />
        </div>
      )}
      <Stacks />
      {stacks.length > 0 && <LastDay />}
      <PullRequests />
      {!cluster.identity.stacks && (
        <div class={hasPeers ? "split" : undefined}>
          <Sources />
          {hasPeers && <Quorum />}
        </div>
      )}
    </>
  );
}
