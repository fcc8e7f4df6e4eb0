import { useQuery } from "../api/query";
import type { Stack } from "../api/types";
import { useCluster } from "../cluster";
import { Card, Empty, Loaded, Table } from "../components/layout";
import { Diff, Plan, useRevisionPlan } from "../components/Plan";
import { Badge, CommitID, Dash, ExternalLink, Message, StackLink } from "../components/text";

const driftInterval = 5000;

function PendingPlan({ stack }: { stack: Stack }) {
  const source = useCluster().overview.sources.find(({ name }) => name === stack.source);
  const needsPlanning = !stack.pending && stack.sync === "Blocked";
  const planned = useRevisionPlan(needsPlanning ? stack.source : undefined, source?.seen?.commit);
  const plan = stack.pending ? { data: stack.pending } : planned;
  const isHeld = stack.suspended || stack.pinned;
  const why = <Message text={stack.reasons?.[0]?.message ?? "The stack follows the newest revision."} />;
  if (!stack.pending && !needsPlanning)
    return (
      <Card title="Pending plan">
        <Empty
          icon={stack.sync === "Synced" ? "good" : "neutral"}
          title={isHeld ? "New commits are held and not planned" : "No pending plan"}
        >
          {why}
        </Empty>
      </Card>
    );
  return (
    <Card title="Pending plan" tools={<CommitID revision={plan.data?.revision} />}>
      <Loaded query={plan}>
        {(preview) => (
          <div class="padded column">
            <p class="muted">{why}</p>
            <Plan preview={preview} stack={stack.name} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function Drift({ stack }: { stack: string }) {
  return (
    <Card title="Drift">
      <Loaded query={useQuery("drift", { stack }, driftInterval)}>
        {(tasks) =>
          tasks.length === 0 ? (
            <Empty icon="good" title="No drift">
              The containers match the applied revision.
            </Empty>
          ) : (
            <div class="padded column">
              {tasks.map(({ task, nodeName, drift }) => (
                <div class="column tight" key={task}>
                  <p>
                    <strong>{task}</strong> <span class="muted">on {nodeName}: running (-) against Git (+)</span>
                  </p>
                  <Diff changes={drift.map((d) => ({ path: d.path ?? d.kind, old: d.have, new: d.want }))} />
                </div>
              ))}
            </div>
          )
        }
      </Loaded>
    </Card>
  );
}

/** Lists the open pull requests of one or all stacks, if there are any. */
export function PullRequests({ stack = "" }: { stack?: string }) {
  const open = useQuery("pull-requests", { stack }).data?.filter(({ state }) => state === "open");
  if (!open?.length) return null;
  return (
    <Card title="Open pull requests">
      <Table
        rows={open}
        rowKey={(p) => `${p.source}#${p.number}`}
        columns={{
          "Pull request": (p) => (
            <>
              <ExternalLink url={p.url}>
                #{p.number} {p.title}
              </ExternalLink>
              <small>{p.author}</small>
            </>
          ),
          Check: (p) => <Badge status={p.check || "pending"} />,
          Plan: (p) => p.summary,
          Preview: (p) =>
            p.previewStacks?.map((name) => (
              <p>
                <StackLink name={name} />
              </p>
            )) ?? <Dash />,
        }}
      />
    </Card>
  );
}

export function Changes({ stack }: { stack: Stack }) {
  return (
    <>
      <PullRequests stack={stack.name} />
      <PendingPlan stack={stack} />
      <Drift stack={stack.name} />
    </>
  );
}
