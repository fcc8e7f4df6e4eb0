import { stripControls, styledSpans } from "../ansi";
import { get } from "../api/client";
import { asWritten } from "../api/compose";
import { useLoader, useQuery } from "../api/query";
import type { Difference, Stack, TaskDrift } from "../api/types";
import { useCluster } from "../cluster";
import { Card, Empty, Loaded, usePaging } from "../components/layout";
import { Diff, Plan, useRevisionPlan } from "../components/Plan";
import { Badge, CommitID, ExternalLink, Message } from "../components/text";
import { href } from "../router";

const driftInterval = 5000;

function PendingPlan({ stack }: { stack: Stack }) {
  const source = useCluster().overview.sources.find(({ name }) => name === stack.source);
  const isHeld = stack.sync === "Blocked" || (stack.sync !== "Synced" && (stack.suspended || stack.pinned));
  const needsPlanning = !stack.pending && isHeld;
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
  const [first] = drift;
  if (!first?.path && first?.have === "defined") return <p>Deployed, but no longer in Git.</p>;
  if (!first?.path && first?.want === "defined") return <p>In Git, but not deployed.</p>;
  const labelOf = (kind: string) => (kind === "stranger" ? "unmanaged interface" : kind);
  const changes = drift.map(({ kind, path = "", want, have }) => {
    if (kind === "file") return { path: "mounted files (- running, + Git)", diff: have };
    const sides = { path: `${labelOf(kind)} ${path}`, old: have, new: want };
    const change = kind === "field" ? asWritten({ ...sides, path }, service, compose) : sides;
    return { ...change, old: change.old || "none", new: change.new || "none" };
  });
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

/** Shows the text that the server has formatted, as the CLI prints it. A line that wraps keeps its indentation. */
function PullRequestPlan({ stack, number }: { stack: string; number: number }) {
  const { data, error } = useQuery("pull-requests/plan", { stack, number: String(number) });
  if (!data) return <p class="muted">{error && `No plan: ${error.message}.`}</p>;
  return (
    <div class="plan">
      <small>Its changes in {stack}</small>
      {data.text
        .trim()
        .split("\n")
        .map((line) => (
          <p style={{ "--indent": `${stripControls(line).search(/\S|$/) + 2}ch` }}>
            {styledSpans(line).map((span) => (
              <span class={span.classes}>{span.text}</span>
            ))}
          </p>
        ))}
    </div>
  );
}

/** Lists the open pull requests of one or all stacks, if there are any. Under a stack, they have their plans. */
export function PullRequests({ stack }: { stack?: Stack }) {
  const { stacks } = useCluster().overview;
  const all = useQuery("pull-requests", { stack: stack?.name ?? "" }).data ?? [];
  const [open, more] = usePaging(
    all.filter(({ state }) => state === "open"),
    stack ? 5 : 20,
  );
  if (open.length === 0) return null;
  return (
    <Card title="Open pull requests">
      {open.map((p) => {
        const changed = stacks.filter(({ name, source }) => source === p.source && p.stacks?.includes(name));
        const others = changed.filter(({ name }) => name !== stack?.name);
        return (
          <div class="padded column tight" key={`${p.source}#${p.number}`}>
            <div class="row">
              <strong class="grow">
                <ExternalLink url={p.url}>
                  #{p.number} {p.title}
                </ExternalLink>
                <small>{p.author}</small>
              </strong>
              <Badge status={p.check || "pending"} />
            </div>
            <p>{p.summary}</p>
            {stack && others.length < changed.length && <PullRequestPlan stack={stack.name} number={p.number} />}
            <div class="row">
              {others.map(({ name }) => (
                <a href={href("stacks", name, "changes")}>Plan of {name}</a>
              ))}
              {p.previewStacks?.map((name) => (
                <a href={href("stacks", name)}>Preview {name}</a>
              ))}
            </div>
          </div>
        );
      })}
      {more}
    </Card>
  );
}

export function Changes({ stack }: { stack: Stack }) {
  return (
    <>
      <PullRequests stack={stack} />
      <Differences stack={stack} />
      <PendingPlan stack={stack} />
      <Drift stack={stack} />
    </>
  );
}
