import { useState } from "preact/hooks";
import { APIError, post } from "../api/client";
import type { Source, SourceReport } from "../api/types";
import { useCluster } from "../cluster";
import { Action, Confirm } from "../components/Action";
import { type Entries, Field, Form, OpenDialog } from "../components/Form";
import { Card, Empty, Table } from "../components/layout";
import { Badge, CommitID, Message } from "../components/text";
import { count } from "../format";

const forges = { github: "GitHub", gitlab: "GitLab", gitea: "Gitea", forgejo: "Forgejo" };

async function sourceSpec(entries: Entries) {
  const kind = entries.text("forge");
  return {
    name: entries.text("name"),
    url: entries.text("url"),
    branch: entries.text("branch"),
    path: entries.text("path"),
    username: entries.text("username"),
    token: entries.text("token"),
    plainHTTP: entries.isChecked("plainHTTP"),
    key: await entries.fileText("key"),
    knownHosts: await entries.fileText("knownHosts"),
    ca: await entries.fileText("ca"),
    forge: kind && { kind },
  };
}

function SourceForm() {
  const { sources } = useCluster().overview;
  const [url, setURL] = useState("");
  const submit = async (entries: Entries) => {
    const spec = await sourceSpec(entries);
    // Replacing a source would drop the settings that this form lacks, such as its signers.
    if (sources.some(({ name }) => name === spec.name))
      throw new APIError(
        `Source ${spec.name} exists. Choose another name, or change it with \`gitopsctl source set\`.`,
      );
    const failed = (await post<SourceReport>("/v1/sources/test", spec)).steps.find(({ ok }) => !ok);
    if (failed) throw new APIError(`Nothing was added, because the ${failed.name} test failed: ${failed.detail}`);
    return { kind: "source.add", sourceSpec: spec };
  };
  const isSSH = /^(ssh:\/\/|[^/:]+@[^/]+:)/.test(url);
  return (
    <Form title="Add a source" label="Test and add" submit={submit}>
      <p>Each directory with a Compose file becomes a stack. Nothing is deployed until you approve the first plan.</p>
      <Field label="Name" name="name" required />
      <Field
        label="URL"
        name="url"
        required
        placeholder="https://git.example.org/acme/apps.git"
        onInput={(e) => setURL(e.currentTarget.value.trim())}
      />
      {/^http:/i.test(url) && (
        <Field
          type="checkbox"
          label="Allow plain HTTP"
          name="plainHTTP"
          hint={<Message text="Like `--plain-http`. Anyone on the network can read the token and replace commits." />}
        />
      )}
      {isSSH && <Field type="file" label="Private key" name="key" />}
      {isSSH && (
        <Field type="file" label="Known hosts" name="knownHosts" hint="The server's host key, from ssh-keyscan." />
      )}
      <Field
        type="password"
        label="Access token"
        name="token"
        hint={isSSH ? "Only for comments on pull requests." : "For a private repository. It is stored encrypted."}
      />
      <details>
        <summary>More settings</summary>
        <div class="fields">
          <Field label="Branch" name="branch" placeholder="The default branch" />
          <Field label="Directory with the stacks" name="path" placeholder="The whole repository" />
          <Field
            label="User name"
            name="username"
            placeholder="git"
            hint="For a server that needs one with the token."
          />
          <label>
            <span>Comment on pull requests</span>
            <select name="forge">
              <option value="">No</option>
              {Object.entries(forges).map(([kind, name]) => (
                <option value={kind}>On {name}</option>
              ))}
            </select>
          </label>
          <Field
            type="file"
            label="CA certificate"
            name="ca"
            hint="For a server with a private certificate authority."
          />
        </div>
      </details>
    </Form>
  );
}

export function AddSource({ primary }: { primary?: boolean }) {
  return (
    <OpenDialog kind="source.add" label="Add source" primary={primary}>
      <SourceForm />
    </OpenDialog>
  );
}

function RemoveSource({ source }: { source: Source }) {
  const operation = { kind: "source.remove", source: source.name };
  return (
    <OpenDialog kind={operation.kind} label="Remove">
      <Confirm operation={operation} effect={{ data: source }} danger>
        {({ name, stacks }) => (
          <p>
            Source {name} and its {count(stacks, "stack")} will be removed. Volumes are kept.
          </p>
        )}
      </Confirm>
    </OpenDialog>
  );
}

export function Sources() {
  return (
    <Card title="Sources" tools={<AddSource />}>
      <Table
        rows={useCluster().overview.sources}
        rowKey={(s) => s.name}
        empty={<Empty icon="route" title="No sources" />}
        columns={{
          Source: (s) => (
            <>
              <strong>{s.name}</strong>
              <small class="clip" title={s.url}>
                {s.url}
              </small>
            </>
          ),
          State: (s) => <Badge status={s.state} />,
          Revision: (s) => (
            <>
              <CommitID revision={{ commit: s.seen?.commit }} /> {s.seen?.ref}
            </>
          ),
          Actions: (s) => (
            <>
              <Action operation={{ kind: "sync", source: s.name }} />
              <RemoveSource source={s} />
            </>
          ),
        }}
      />
    </Card>
  );
}
