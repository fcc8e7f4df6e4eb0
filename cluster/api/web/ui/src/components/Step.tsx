import { post } from "../api/client";
import type { Step } from "../api/concerns";
import type { Operation } from "../api/types";
import { useCluster } from "../cluster";
import { Action, useDialogOperation } from "./Action";
import { Dialog, dialog } from "./overlay";
import { ConfirmDataRollback } from "./Release";

function ConfirmAnswer({ stack, deployment, thenRetry }: Step) {
  const { busy, run, failure } = useDialogOperation();
  const accept: Operation = { kind: "site.check", stack, deployment, payload: { accept: true } };
  const prepare = async () => {
    if (!thenRetry) return accept;
    await post("/v1/operations", { ...accept, id: crypto.randomUUID() });
    return { kind: "retry", stack, deployment };
  };
  const button = (
    <button type="button" class="primary" disabled={busy} onClick={() => run(prepare)}>
      Accept answer
    </button>
  );
  return (
    <Dialog title={`Accept answer: ${stack}`} action={button} busy={busy} notice={failure}>
      <p>
        The failing answers of this stack's sites count as working from now on.
        {thenRetry && " The version that was rolled back is deployed again."}
      </p>
    </Dialog>
  );
}

const dialogs = {
  accept: { operation: "site.check", label: "Accept answer", Confirmation: ConfirmAnswer },
  "rollback-with-data": {
    operation: "volume.rollback",
    label: "Roll back with data",
    Confirmation: ConfirmDataRollback,
  },
};

/** A button for a concern's next step. The server refuses it once the stack has another deployment. */
export function StepButton({ step, primary }: { step: Step; primary: boolean }) {
  const { identity, overview } = useCluster();
  const { kind, stack, service, revision, deployment } = step;
  if (kind !== "accept" && kind !== "rollback-with-data")
    return <Action operation={{ kind, stack, service, revision, deployment }} primary={primary} />;
  const { operation, label, Confirmation } = dialogs[kind];
  if (!identity.operations.includes(operation)) return null;
  const open = () => dialog.set(<Confirmation {...step} />);
  return (
    <button type="button" class={primary ? "primary" : undefined} disabled={overview.noQuorum} onClick={open}>
      {label}
    </button>
  );
}
