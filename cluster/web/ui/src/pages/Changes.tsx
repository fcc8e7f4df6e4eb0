import { get } from "../api/client";
import { composeKey } from "../api/compose";
import { useLoader, useQuery } from "../api/query";
import type { Difference, Stack, TaskDrift } from "../api/types";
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
  const why = <Message text={stack.reasons?.[0]?.message ?? "The stack follows the newest revision."} />;
  if (!stack.pending && !needsPlanning)
    return (
      <Card title="Pending plan">
        <Empty icon={stack.sync === "Synced" ? "good" : "neutral"} title="No pending plan">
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

const isUnchecked = ({ drift }: Pick<TaskDrift, "drift">) => drift[0]?.kind === "unchecked";

function Sides({ drift, service, compose }: Omit<TaskDrift, "task">) {
  if (isUnchecked({ drift })) return <Message text={`Could not be checked: ${drift[0]?.have}`} />;
  const keyOf = (path = "") => (compose && service ? composeKey(service, path) : path);
  const labelOf = (kind: string) => (kind === "stranger" ? "unmanaged interface" : kind);
  const changes = drift.map(({ kind, path, want, have }) =>
    kind === "file"
      ? { path: "mounted files (- running, + Git)", diff: have }
      : {
          path: kind === "field" ? keyOf(path) : `${labelOf(kind)} ${path ?? ""}`,
          old: have || "none",
          new: want || "none",
        },
  );
  return <Diff changes={changes} labels={["running: ", "Git: "]} />;
}

function Differences({ stack }: { stack: Stack }) {
  // Comparing a held revision renders it, so it is repeated only when Git or the tasks change.
  const version = JSON.stringify([
    useCluster().overview.sources.find(({ name }) => name === stack.source)?.seen?.commit,
    stack.sync,
    stack.services.map(({ name, updated, revision }) => [name, updated, revision]),
  ]);
  const path = `/v1/diff?${new URLSearchParams({ stack: stack.name })}`;
  const load = (signal: AbortSignal) => get<Difference[]>(path, signal);
  // A Synced stack needs no rendering, but differs if it is stopped, or kept without pruning.
  const isSynced = stack.sync === "Synced";
  const query = useLoader(path + version, load, isSynced ? driftInterval : "never");
  if (query.data?.length === 0 || (isSynced && !query.data)) return null;
  return (
    <Card title="Git against what runs">
      <Loaded query={query}>
        {(services) => (
          <div class="padded column">
            {services.map(({ task, running, git, reason, drift, service, compose }) => (
              <div class="column tight">
                <p>
                  <strong>{task}</strong>{" "}
                  {!isUnchecked({ drift }) && (
                    <span class="muted">
                      running <CommitID revision={running} />, Git <CommitID revision={git} />
                    </span>
                  )}
                </p>
                {drift.length > 0 ? (
                  <Sides drift={drift} service={service} compose={compose} />
                ) : (
                  <Message text={reason?.message} />
                )}
              </div>
            ))}
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function Drift({ stack }: { stack: Stack }) {
  return (
    <Card title="Drift">
      <Loaded query={useQuery("drift", { stack: stack.name }, driftInterval)}>
        {(tasks) =>
          tasks.length === 0 ? (
            <Empty icon={stack.sync === "Synced" ? "good" : "neutral"} title="No changes on the nodes">
              No container or mounted file was changed by hand.
            </Empty>
          ) : (
            <div class="padded column">
              {tasks.map(({ task, nodeName, drift }) => (
                <div class="column tight">
                  <p>
                    <strong>{task}</strong> <span class="muted">on {nodeName}</span>
                  </p>
                  <Sides drift={drift} />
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
      <Differences stack={stack} />
      <PendingPlan stack={stack} />
      <Drift stack={stack} />
    </>
  );
}
