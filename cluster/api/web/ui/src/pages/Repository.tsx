import { useRef, useState } from "preact/hooks";
import { APIError, post } from "../api/client";
import { useQuery } from "../api/query";
import { type Entries, Field, Form, OpenDialog } from "../components/Form";

async function repositorySpec(name: string, entries: Entries) {
  return {
    name,
    url: entries.text("url"),
    password: entries.text("password"),
    accessKeyId: entries.text("accessKeyId"),
    secretKey: entries.text("secretKey"),
    region: entries.text("region"),
    sshKey: (await entries.fileText("sshKey"))?.trim(),
    knownHosts: (await entries.fileText("knownHosts"))?.trim(),
  };
}

function download(name: string, text: string) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
  link.download = name;
  link.click();
}

/** Returns the key of another repository, or a new one that the browser has saved. */
async function chooseStateKey(repositories: { stateRecipient?: string }[]) {
  const shared = repositories.find(({ stateRecipient }) => stateRecipient)?.stateRecipient;
  if (shared) return shared;
  const { recipient, file } = await post<{ recipient: string; file: string }>("/v1/repositories/state-key", {});
  download("state-key.txt", file);
  return recipient;
}

function RepositoryForm({ name }: { name: string }) {
  const [url, setURL] = useState("");
  const warnedAbout = useRef<string>(undefined);
  const repositories = useQuery("repositories", {}).data ?? [];
  const stateKey = useRef<string>(undefined);
  const submit = async (entries: Entries) => {
    const spec = await repositorySpec(name, entries);
    const { absent = {} } = await post<{ absent?: Record<string, string> }>("/v1/repositories/prepare", spec);
    const services = [...new Set(Object.values(absent))];
    if (services.length > 0 && warnedAbout.current !== spec.url) {
      warnedAbout.current = spec.url;
      throw new APIError(
        `${spec.url} lacks the last snapshot of ${services.join(", ")}. If its disk is not mounted, mount it first. ` +
          "To use it anyway, select Add again.",
      );
    }
    stateKey.current ??= await chooseStateKey(repositories);
    const payload = { ...spec, stateRecipient: stateKey.current, absentSnapshots: Object.keys(absent) };
    return { kind: "repository.add", payload };
  };
  return (
    <Form title={`Add the backup repository ${name}`} label="Add" submit={submit}>
      <p>This opens a restic repository, and creates it if it does not exist.</p>
      {!repositories.some(({ stateRecipient }) => stateRecipient) && (
        <p class="banner warn">
          Your browser downloads <code>state-key.txt</code>. Keep it outside the cluster: your secrets cannot be
          restored without it.
        </p>
      )}
      <Field
        label="Location"
        name="url"
        required
        onInput={(e) => setURL(e.currentTarget.value.trim())}
        hint="/PATH, s3:https://HOST/BUCKET or sftp:USER@HOST:PATH"
      />
      <Field
        type="password"
        label="Password"
        name="password"
        required
        hint="Keep it elsewhere too. Without it, nobody can restore the backups after the loss of this cluster."
      />
      {url.startsWith("s3:") && (
        <>
          <Field label="Access key ID" name="accessKeyId" required />
          <Field type="password" label="Secret key" name="secretKey" required />
          <Field label="Region" name="region" />
        </>
      )}
      {url.startsWith("sftp:") && (
        <>
          <Field type="file" label="Private key" name="sshKey" required />
          <Field type="file" label="Known hosts" name="knownHosts" required />
        </>
      )}
    </Form>
  );
}

/** A button that adds the repository that a backup policy names. */
export function AddRepository({ name }: { name: string }) {
  return (
    <OpenDialog kind="repository.add" label="Add repository">
      <RepositoryForm name={name} />
    </OpenDialog>
  );
}
