// The dialogs that decide what is deployed. Each sends the precondition of what it shows.
import { useState } from "preact/hooks";
import { APIError, post, toAPIError } from "../api/client";
import { fetchQuery, useLoader } from "../api/query";
import type { DataRollback, Operation, Preview, ServiceDetail, Stack } from "../api/types";
import { useCluster } from "../cluster";
import { count } from "../format";
import { Confirm } from "./Action";
import { dialog } from "./overlay";
import { Diff, Plan, rolloutChanges } from "./Plan";
import { CommitID, Message, RestoreWarnings, Time } from "./text";

interface Props {
  operation: Operation;
}

/** Loads what a dialog shows. It stays as it is until the server refuses the operation. */
function useSnapshot<T>(operation: Operation, load: (signal: AbortSignal) => Promise<T>) {
  const [refusals, setRefusals] = useState(0);
  const query = useLoader(`${JSON.stringify(operation)}#${refusals}`, load, "never");
  return { ...query, reload: () => setRefusals((n) => n + 1) };
}

/** Reads the stack before its effect, so that a change between the two leads to a refusal. */
function useStackSnapshot<T>(operation: Operation, load: (stack: Stack, signal: AbortSignal) => Promise<T>) {
  const { kind, stack: name = "", service } = operation;
  const snapshot = useSnapshot(operation, async (signal) => {
    const stack = await fetchQuery("stack", { stack: name }, signal);
    const deployment = (service ? stack.details[service] : stack)?.preconditions?.[kind];
    if (!deployment) throw new APIError(`${name}/${service} has no rollout in progress.`, 409);
    return { ...(await load(stack, signal)), stack, deployment };
  });
  return [snapshot, { ...operation, deployment: snapshot.data?.deployment }] as const;
}

async function planSource(source: string, commit: "seen" | "accepted", signal: AbortSignal) {
  const { sources } = await fetchQuery("overview", {}, signal);
  const ref = sources.find(({ name }) => name === source)?.[commit]?.commit ?? "";
  return post<Preview>("/v1/plan/revision", { source, ref }, signal);
}

export function ConfirmApproval({ operation }: Props) {
  return operation.stack ? <ConfirmPending operation={operation} /> : <ConfirmSource operation={operation} />;
}

function ConfirmSource({ operation }: Props) {
  const plan = useSnapshot(operation, (signal) => planSource(operation.source ?? "", "seen", signal));
  return (
    <Confirm operation={{ ...operation, revision: plan.data?.revision?.commit }} effect={plan}>
      {(preview) => (
        <>
          <p>
            The source will follow <CommitID revision={preview.revision} />.
          </p>
          <Plan preview={preview} />
        </>
      )}
    </Confirm>
  );
}

/** The waits that the dialog describes itself. */
const isFreeze = (id?: string) => id === "stack.suspended" || id === "stack.pinned";

/** Plans what Git wants. Without access to Git, the stack can still follow the commit that the cluster knows. */
async function planPending(stack: Stack, signal: AbortSignal): Promise<{ plan?: Preview; failure?: string }> {
  if (stack.pending) return { plan: stack.pending };
  try {
    const plan = await planSource(stack.source, "accepted", signal);
    return { plan: { ...plan, steps: plan.steps.filter(({ reason }) => !isFreeze(reason?.id)) } };
  } catch (error) {
    return { failure: toAPIError(error).message };
  }
}

function remainingFreeze({ pinned, suspended }: Stack, { kind }: Operation) {
  if (pinned && kind !== "unpin") return "pinned";
  return suspended && kind !== "resume" ? "suspended" : undefined;
}

export function ConfirmPending({ operation }: Props) {
  const [snapshot, shown] = useStackSnapshot(operation, planPending);
  return (
    <Confirm operation={{ ...shown, revision: snapshot.data?.stack.wantedCommit }} effect={snapshot}>
      {({ stack, plan, failure }) => {
        const freeze = remainingFreeze(stack, operation);
        const reasons = stack.pending ? [] : (stack.reasons ?? []).filter(({ id }) => !isFreeze(id));
        return (
          <>
            <p>
              The stack will follow <CommitID revision={plan?.revision ?? { commit: stack.wantedCommit }} />
              {freeze && `, but only once it is no longer ${freeze}`}.
            </p>
            {reasons.map(({ id, message }) => (
              <p class={id === "prune" ? "banner warn" : "muted"}>
                <Message text={message} />
              </p>
            ))}
            {plan ? <Plan preview={plan} stack={stack.name} /> : <p class="banner warn">No plan: {failure}</p>}
          </>
        );
      }}
    </Confirm>
  );
}

/** Sends the revision as it was planned. Naming the commit of the plan would keep the values that it undoes. */
export function ConfirmRollback({ operation }: Props) {
  const target = { stack: operation.stack ?? "", revision: operation.revision ?? "" };
  const whole = { ...operation, service: undefined };
  const [snapshot, shown] = useStackSnapshot(whole, async (_, signal) => ({
    plan: await fetchQuery("plan/rollback", target, signal),
    restore: await fetchQuery("volumes/rollback", target, signal).catch(() => undefined), // it needs a checkpoint
  }));
  return (
    <Confirm operation={shown} effect={snapshot} danger>
      {({ plan, restore }) => (
        <>
          <p>
            The stack returns to <CommitID revision={plan.revision} /> and ignores new commits until you unpin it. Data
            in volumes is not rolled back.
          </p>
          {restore && !restore.lacks && restore.revision.commit === plan.revision?.commit && (
            <DataChoice operation={operation} restore={restore} />
          )}
          <Plan preview={plan} />
        </>
      )}
    </Confirm>
  );
}

/** Says what each way back loses, and leads to the confirmation of the one with data. */
function DataChoice({ operation, restore }: Props & { restore: DataRollback }) {
  const { identity } = useCluster();
  const open = () => dialog.set(<ConfirmDataRollback {...operation} />);
  return (
    <>
      <p>
        <strong>Roll back</strong> keeps all writes, but the old version may be unable to read data that the new one has
        migrated.
      </p>
      <p>
        <strong>Roll back with data</strong> returns {restore.volumes.join(", ")} to the copy of{" "}
        {new Date(restore.time).toLocaleString()} (<Time at={restore.time} />
        ), and sets aside all writes since.
      </p>
      {identity.operations.includes("volume.rollback") && (
        <p>
          <button type="button" onClick={open}>
            Roll back with data
          </button>
        </p>
      )}
    </>
  );
}

export function ConfirmDataRollback({ stack = "", revision = "" }: Pick<Operation, "stack" | "revision">) {
  const [plan, shown] = useStackSnapshot({ kind: "volume.rollback", stack, revision }, (_, signal) =>
    fetchQuery("volumes/rollback", { stack, revision }, signal),
  );
  const target = plan.data?.name ?? plan.data?.revision.commit;
  const operation = { ...shown, revision: target, payload: { id: plan.data?.backup } };
  return (
    <Confirm operation={operation} effect={plan} label="Roll back with data" danger>
      {({ revision, volumes, time, untouched, warnings, alternative }) => (
        <>
          <p>
            The stack stops, returns to <CommitID revision={revision} />, and ignores new commits until you unpin it.
          </p>
          <p class="banner warn">
            <span>
              This sets aside all writes to {volumes.join(", ")} since {new Date(time).toLocaleString()} (
              <Time at={time} />
              ).
            </span>
          </p>
          <RestoreWarnings warnings={warnings} />
          {untouched && <p>It does not restore {untouched.join(", ")}.</p>}
          {alternative && (
            <p>
              <Message text={alternative} />.
            </p>
          )}
        </>
      )}
    </Confirm>
  );
}

function useRollout(operation: Operation) {
  return useStackSnapshot(operation, async ({ services, details }) => ({
    service: services.find(({ name }) => name === operation.service),
    detail: details[operation.service ?? ""],
  }));
}

export function ConfirmAbort({ operation }: Props) {
  const [rollout, shown] = useRollout(operation);
  return (
    <Confirm operation={shown} effect={rollout} danger>
      {({ stack, service }) => (
        <>
          <p>
            This ends the rollout of <CommitID revision={service?.revision} />, which has updated{" "}
            {count(service?.updated ?? 0, "task")} so far, and returns {operation.service} to the previous version.
            Services that roll back with it return too.
          </p>
          <Diff
            changes={rolloutChanges(stack, operation.service)?.map((c) => ({ path: c.path, old: c.new, new: c.old }))}
          />
        </>
      )}
    </Confirm>
  );
}

function describePromotion({ full }: Operation, detail?: ServiceDetail) {
  if (full) return "skips all remaining steps, including analyses";
  if (detail?.paused || !detail?.steps) return "ends the pause";
  return `ends step ${detail.stage + 1} of ${detail.steps.length}`;
}

export function ConfirmPromotion({ operation }: Props) {
  const [rollout, shown] = useRollout(operation);
  return (
    <Confirm operation={shown} effect={rollout}>
      {({ stack, service, detail }) => (
        <>
          {stack.concerns
            .filter(({ severity }) => severity === "error" || severity === "critical")
            .map(({ subject, message }) => (
              <p class="banner bad">
                <Message text={`${subject}: ${message}`} />
              </p>
            ))}
          <p>
            This {describePromotion(operation, detail)}, and continues to roll out{" "}
            <CommitID revision={service?.revision} />:
          </p>
          <Diff changes={rolloutChanges(stack, operation.service)} />
        </>
      )}
    </Confirm>
  );
}
