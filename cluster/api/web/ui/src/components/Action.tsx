import type { ComponentChildren, FunctionComponent } from "preact";
import { useRef, useState } from "preact/hooks";
import { type APIError, post, toAPIError } from "../api/client";
import { type Query, refresh, useQuery } from "../api/query";
import type { Backup, BackupVolume, Operation, Stack } from "../api/types";
import { useCluster } from "../cluster";
import { count, humanize } from "../format";
import { href } from "../router";
import { Loaded } from "./layout";
import { closeDialog, Dialog, dialog, toast } from "./overlay";
import { ConfirmAbort, ConfirmApproval, ConfirmPending, ConfirmPromotion, ConfirmRollback } from "./Release";
import { Message } from "./text";

interface Props {
  operation: Operation;
}

const labels: Record<string, string> = {
  rollback: "Roll back",
  "node.drain": "Drain",
  "node.resume": "Resume",
  "job.run": "Run now",
  "site.check": "Check now",
  "volume.backup": "Back up",
  "volume.restore": "Restore",
  "volume.recover": "Restore",
  "source.remove": "Remove",
  "var.remove": "Remove",
  "secret.remove": "Remove",
};

/** The operations that show their effect and ask for confirmation. */
const confirmations: Record<string, FunctionComponent<Props>> = {
  approve: ConfirmApproval,
  rollback: ConfirmRollback,
  abort: ConfirmAbort,
  promote: ConfirmPromotion,
  restart: ConfirmRestart,
  stop: ConfirmStop,
  resume: ConfirmPending,
  unpin: ConfirmPending,
  "node.drain": ConfirmDrain,
  "job.run": ConfirmJobRun,
  "volume.backup": ConfirmBackup,
};

function labelOf({ kind, full }: Operation) {
  return full ? "Promote fully" : (labels[kind] ?? humanize(kind));
}

/** Returns the operation to send. It may first ask the server, and throws an APIError for the user. */
type Prepare = () => Promise<Operation> | Operation;

/** Sends operations. After an unknown result it reuses the request ID, so a retry of the same one applies once. */
function useOperation(onError: (error: APIError) => void) {
  const [busy, setBusy] = useState(false);
  const unanswered = useRef<{ id: string; body: string }>(undefined);
  const run = async (prepare: Prepare) => {
    setBusy(true);
    try {
      const operation = await prepare();
      const body = JSON.stringify(operation);
      const id = unanswered.current?.body === body ? unanswered.current.id : crypto.randomUUID();
      unanswered.current = { id, body };
      const result = await post<{ message?: string }>("/v1/operations", { ...operation, id });
      unanswered.current = undefined;
      const { kind, stack = "", service = "" } = operation;
      const link = kind === "job.run" ? { label: "See the run", href: href("services", stack, service) } : undefined;
      toast.set({ tone: "good", text: result.message ?? "Done.", link });
      refresh();
      return true;
    } catch (error) {
      onError(toAPIError(error));
      return false;
    } finally {
      setBusy(false);
    }
  };
  return { busy, run };
}

/** Sends the operation of the open dialog, and closes that on success. onConflict is called if the state refuses it. */
export function useDialogOperation(onConflict?: () => void) {
  const [error, setError] = useState("");
  // The user may close this dialog, and open another, before the response arrives.
  const own = useRef(dialog.value);
  const isOpen = () => dialog.value === own.current;
  const { busy, run } = useOperation(({ message, status }) => {
    if (!isOpen()) return toast.set({ tone: "bad", text: message });
    setError(message);
    if (status === 409) onConflict?.();
  });
  const failure = error && (
    <p class="banner bad" role="alert">
      <Message text={error} />
    </p>
  );
  const runAndClose = async (prepare: Prepare) => {
    setError("");
    if ((await run(prepare)) && isOpen()) closeDialog();
  };
  return { busy, failure, run: runAndClose };
}

/** A button for an operation. It is hidden unless the user's role permits the operation. */
export function Action({ operation, primary }: Props & { primary?: boolean }) {
  const { identity, overview } = useCluster();
  const { busy, run } = useOperation(({ message }) => toast.set({ tone: "bad", text: message }));
  if (!identity.operations.includes(operation.kind)) return null;
  const Confirmation = confirmations[operation.kind];
  const start = () => (Confirmation ? dialog.set(<Confirmation operation={operation} />) : run(() => operation));
  return (
    <button type="button" class={primary ? "primary" : undefined} disabled={busy || overview.noQuorum} onClick={start}>
      {labelOf(operation)}
    </button>
  );
}

/** Buttons for what the server reports as possible for one service or, without one, for the whole stack. */
export function ServiceActions({ stack, service }: { stack: Stack; service?: string }) {
  const details = service ? [stack.details[service]] : Object.values(stack.details);
  const kinds = ["start", ...(service ? ["job.run"] : []), "restart", "stop"];
  return (
    <>
      {kinds
        .filter((kind) => details.some((detail) => detail?.actions?.includes(kind)))
        .map((kind) => (
          <Action key={kind} operation={{ kind, stack: stack.name, service }} />
        ))}
    </>
  );
}

interface ConfirmProps<T> extends Props {
  /** reload is called after a conflict. */
  effect: Query<T> & { reload?: () => void };
  subject?: string;
  label?: string;
  danger?: boolean;
  children: (effect: T) => ComponentChildren;
}

export function Confirm<T>({ operation, effect, subject, label, danger, children }: ConfirmProps<T>) {
  const { busy, run, failure } = useDialogOperation(effect.reload);
  const name = subject ?? [operation.source, operation.stack, operation.service].filter(Boolean).join("/");
  const verb = label ?? labelOf(operation);
  const confirm = () => run(() => operation);
  const button = (
    <button type="button" class={danger ? "danger" : "primary"} disabled={busy || !effect.data} onClick={confirm}>
      {verb}
    </button>
  );
  return (
    <Dialog title={`${verb}: ${name}`} action={button} busy={busy} notice={failure}>
      <Loaded query={effect}>{children}</Loaded>
    </Dialog>
  );
}

function useStack({ stack = "" }: Operation) {
  return useQuery("stack", { stack }, "never");
}

function selectedServices(stack: Stack, { service }: Operation) {
  return stack.services.filter(({ name }) => !service || name === service);
}

function ConfirmRestart({ operation }: Props) {
  return (
    <Confirm operation={operation} effect={useStack(operation)} danger>
      {(stack) => (
        <>
          <p>These tasks are replaced according to their update policy. Volumes are kept.</p>
          <ul>
            {selectedServices(stack, operation)
              .filter(({ mode }) => !mode?.endsWith("job"))
              .map(({ name, desired }) => (
                <li key={name}>
                  <strong>{name}</strong>: {count(desired, "task")}
                  {desired === 1 && ", so it may be briefly unavailable"}
                </li>
              ))}
          </ul>
        </>
      )}
    </Confirm>
  );
}

function ConfirmStop({ operation }: Props) {
  return (
    <Confirm operation={operation} effect={useStack(operation)} danger>
      {(stack) => (
        <>
          <p>These services stay stopped until you start them, also if Git changes. Volumes are kept.</p>
          <ul>
            {selectedServices(stack, operation).map(({ name, ready, schedule }) => (
              <li key={name}>
                <strong>{name}</strong>: {schedule ? "scheduled job" : count(ready, "ready task")}
              </li>
            ))}
          </ul>
        </>
      )}
    </Confirm>
  );
}

function ConfirmJobRun({ operation }: Props) {
  return (
    <Confirm operation={operation} effect={useStack(operation)}>
      {(stack) => (
        <p>
          This starts an extra run with the image <code>{selectedServices(stack, operation)[0]?.image}</code>.
        </p>
      )}
    </Confirm>
  );
}

/** Mirrors state.VolumeKey. */
export function volumeKey({ node, kind, name }: BackupVolume) {
  return `${node}/${kind}/${name.replace(/^\//, "")}`;
}

function ConfirmBackup({ operation }: Props) {
  const keys = (operation.payload as { volumes?: string[] } | undefined)?.volumes;
  const isSelected = ({ volumes }: Backup) => !keys || volumes.some((volume) => keys.includes(volumeKey(volume)));
  const backups = useQuery("volumes/backups", { stack: operation.stack ?? "" }, "never");
  return (
    <Confirm operation={operation} effect={backups}>
      {(all) =>
        all.filter(isSelected).map(({ service, replica, repository, consistency }) => (
          <p>
            <strong>
              {service} {replica}
            </strong>{" "}
            {consistency === "stopped" ? "is stopped" : "keeps running"} while it is backed up to {repository}.
          </p>
        ))
      }
    </Confirm>
  );
}

function ConfirmDrain({ operation }: Props) {
  const node = useCluster().nodes.find(({ id }) => id === operation.node);
  const impact = useQuery("plan/drain", { node: operation.node ?? "" }, "never");
  return (
    <Confirm operation={operation} effect={impact} subject={node?.name} danger>
      {(outages) => (
        <>
          <p>Tasks move to other nodes, and this node gets no new ones until you resume it.</p>
          {outages.length === 0 && <p class="banner good">No service will be stopped.</p>}
          {outages.map((outage) => (
            <p class="banner warn">{outage}</p>
          ))}
        </>
      )}
    </Confirm>
  );
}
