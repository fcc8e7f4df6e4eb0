import type { ComponentChildren, InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import { APIError } from "../api/client";
import type { Operation } from "../api/types";
import { useCluster } from "../cluster";
import { useDialogOperation } from "./Action";
import { Dialog, dialog } from "./overlay";

/** The CLI's limit for a file with a credential. */
const maxFileSize = 1 << 20;

/** The entries of a submitted form. */
export class Entries {
  constructor(private data: FormData) {}

  /** Returns what was typed, including spaces at its ends. */
  exact(name: string) {
    return String(this.data.get(name) ?? "");
  }

  text(name: string) {
    return this.exact(name).trim() || undefined;
  }

  isChecked(name: string) {
    return this.data.has(name) || undefined;
  }

  /** Returns the content of the chosen file, if there is one. */
  async bytes(name: string) {
    const file = this.data.get(name);
    if (!(file instanceof File) || !file.name) return undefined;
    if (file.size > maxFileSize) throw new APIError(`${file.name} is larger than 1 MiB.`);
    return new Uint8Array(await file.arrayBuffer());
  }

  async fileText(name: string) {
    const bytes = await this.bytes(name);
    return bytes && new TextDecoder().decode(bytes);
  }
}

interface FormProps {
  title: string;
  label: string;
  /** Returns the operation to send, or throws an APIError for the user. */
  submit: (entries: Entries) => Promise<Operation> | Operation;
  children: ComponentChildren;
}

/** A dialog that sends an operation. What is typed stays in the inputs, and is gone when the dialog closes. */
export function Form({ title, label, submit, children }: FormProps) {
  const id = useId();
  const { busy, run, failure } = useDialogOperation();
  const button = (
    <button type="submit" form={id} class="primary" disabled={busy}>
      {label}
    </button>
  );
  return (
    <Dialog title={title} action={button} busy={busy} notice={failure}>
      <form
        id={id}
        class="fields"
        autocomplete="off"
        onSubmit={(event) => {
          event.preventDefault();
          const entries = new Entries(new FormData(event.currentTarget));
          run(() => submit(entries));
        }}
      >
        {children}
      </form>
    </Dialog>
  );
}

type FieldProps = InputHTMLAttributes<HTMLInputElement> & { label: string; hint?: ComponentChildren };

export function Field({ label, hint, ...input }: FieldProps) {
  return (
    <label class={input.type === "checkbox" ? "check" : undefined}>
      <span>{label}</span>
      <input
        autocapitalize="off"
        spellcheck={false}
        autocomplete={input.type === "password" ? "new-password" : "off"} // browsers ignore "off" for passwords
        {...input}
      />
      {hint && <small>{hint}</small>}
    </label>
  );
}

interface OpenProps {
  /** The operation that the dialog sends. */
  kind: string;
  label: string;
  primary?: boolean;
  children: ComponentChildren;
}

/** A button that opens its children as a dialog. It is hidden unless the user's role permits the operation. */
export function OpenDialog({ kind, label, primary, children }: OpenProps) {
  const { identity, overview } = useCluster();
  if (!identity.operations.includes(kind)) return null;
  return (
    <button
      type="button"
      class={primary ? "primary" : undefined}
      disabled={overview.noQuorum}
      onClick={() => dialog.set(children)}
    >
      {label}
    </button>
  );
}
