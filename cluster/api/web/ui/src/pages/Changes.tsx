import { stripControls, styledSpans } from "../ansi";
import { get } from "../api/client";
import { asWritten } from "../api/compose";
import { useLoader, useQuery } from "../api/query";
import type { Difference, Stack, TaskDrift } from "../api/types";
import { useCluster } from "../cluster";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, usePaging } from "../components/layout";
import { Diff, Plan, useRevisionPlan } from "../components/Plan";
import { Badge, CommitID, ExternalLink, Message } from "../components/text";
import { href } from "../router";

const driftInterval = 5000;

function isHeld({ sync, suspended, pinned }: Stack) {
  return sync === "Blocked" || (sync !== "Synced" && (suspended || pinned));
}

/** Counts the steps that wait, and the tasks that were changed on their nodes. */
export function useChangeCount(stack: Stack) {
  const drift = useQuery("drift", { stack: stack.name }, 6 * driftInterval).data ?? [];
  return (stack.pending?.steps.length ?? (isHeld(stack) ? 1 : 0)) + drift.filter((d) => !isUnchecked(d)).length;
}

function PendingPlan({ stack }: { stack: Stack }) {
  const source = useCluster().overview.sources.find(({ name }) => name === stack.source);
  const needsPlanning = !stack.pending && isHeld(stack);
  const planned = useRevisionPlan(needsPlanning ? stack.source : undefined, source?.seen?.commit);
  const plan = stack.pending ? { data: stack.pending } : planned;
  const why = stack.reasons?.[0];
  if (!stack.pending && !needsPlanning)
    return (
      <Card title="Pending plan">
        <Empty icon={stack.sync === "Synced" ? "good" : "neutral"} title="No pending plan">
          {stack.sync === "Failed"
            ? "The newest commit does not render. See Policy."
            : "No commit waits to be deployed."}
        </Empty>
      </Card>
    );
  return (
    <Card title="Pending plan" tools={<CommitID revision={plan.data?.revision} />}>
      <Loaded query={plan}>
        {(preview) => (
          <div class="padded column">
            {!preview.steps.some((step) => step.stack === stack.name && step.reason?.id === why?.id) && (
              <p class="muted">
                <Message text={why?.message} />
              </p>
            )}
            <Plan preview={preview} stack={stack.name} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

const isUnchecked = ({ drift }: Pick<TaskDrift, "drift">) => drift[0]?.kind === "unchecked";

function Sides({ drift, service, compose }: Omit<TaskDrift, "task">) {
  if (isUnchecked({ drift }))
    return (
      <p class="banner warn">
        <Message text={`Not checked: ${drift[0]?.have}`} />
      </p>
    );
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
  // An entry without fields has only the reason, which the pending plan of a held stack repeats.
  const isListed = ({ drift }: Difference) => drift.length > 0 || !isHeld(stack);
  if (query.data?.filter(isListed).length === 0 || (isSynced && !query.data)) return null;
  return (
    <Card title="Git against what runs">
      <Loaded query={query}>
        {(services) => (
          <div class="padded column">
            {services.filter(isListed).map(({ task, running, git, reason, drift, service, compose }) => (
              <div class="column tight">
                <p>
                  <strong>{task}</strong>{" "}
                  {running?.commit && (
                    <span class="muted">
                      running <CommitID revision={running} />, Git <CommitID revision={git} />
                    </span>
                  )}
                </p>
                {drift.length > 0 ? (
                  <Sides drift={drift} service={service} compose={compose} />
                ) : (
                  <p>
                    <Message text={reason?.message} />
                  </p>
                )}
              </div>
            ))}
          </div>
        )}
      </Loaded>
    </Card>
  );
}

/** Says how a change on a node ends. A restart does not restore a writable mount or a seed. */
function DriftStep({ stack, service, drift, healed }: Omit<TaskDrift, "task"> & { stack: string }) {
  if (healed) return <p class="muted">The node will correct this.</p>;
  if (!service) return <p class="muted">gitopsd does not manage this; remove it on the node.</p>;
  const [first] = drift;
  if (first?.kind === "file" && first.want) return <p class="muted">These files stay on the node as they are.</p>;
  return (
    <div class="row">
      <span class="muted grow">Commit the change to keep it, or restart {service} to undo it.</span>
      <Action operation={{ kind: "restart", stack, service }} />
    </div>
  );
}

function Drift({ stack }: { stack: Stack }) {
  return (
    <Card title="Drift">
      <Loaded query={useQuery("drift", { stack: stack.name }, driftInterval)}>
        {(tasks) =>
          tasks.length === 0 ? (
            <Empty icon="neutral" title="No drift found">
              Running containers were compared by their images, limits and mounted files. What a container writes
              outside its mounts is not checked.
            </Empty>
          ) : (
            <div class="padded column">
              {tasks.map(({ task, nodeName, drift, service, healed }) => (
                <div class="column tight">
                  <p>
                    <strong>{task}</strong> {nodeName && <span class="muted">on {nodeName}</span>}
                  </p>
                  <Sides drift={drift} />
                  {!isUnchecked({ drift }) && <DriftStep stack={stack.name} {...{ service, drift, healed }} />}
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
