import { useState } from "preact/hooks";
import { APIError } from "../api/client";
import { useQuery } from "../api/query";
import type { Secret } from "../api/types";
import { useCluster } from "../cluster";
import { Confirm } from "../components/Action";
import { type Entries, Field, Form, OpenDialog } from "../components/Form";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Message, StackLink, Time } from "../components/text";
import { count, matches } from "../format";
import { useParameter } from "../router";
import { Variables } from "./Variables";

function toBase64(bytes: Uint8Array) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

async function secretOperation(entries: Entries) {
  const [typed, file] = [entries.exact("value"), await entries.bytes("file")];
  if (typed && file) throw new APIError("Enter a value or choose a file, not both.");
  const value = file ?? new TextEncoder().encode(typed);
  if (value.length === 0) throw new APIError("The value is empty. Nothing was changed.");
  const source = entries.text("source");
  return {
    kind: "secret.set",
    secret: { name: entries.text("name"), value: toBase64(value) },
    scope: source ? { source } : undefined,
  };
}

function SecretForm({ secrets, initial = "" }: { secrets: Secret[]; initial?: string }) {
  const { sources } = useCluster().overview;
  const [name, setName] = useState(initial);
  const [hasLostLines, setLostLines] = useState(false);
  const exists = secrets.some((secret) => secret.name === name.trim());
  return (
    <Form title="Set a secret" label={exists ? "Replace" : "Set"} submit={secretOperation}>
      <Field
        label="Name"
        name="name"
        required
        value={name}
        onInput={(e) => setName(e.currentTarget.value)}
        hint="The name of an external secret in a Compose file."
      />
      <Field
        type="password"
        label="Value"
        name="value"
        onPaste={(e) => {
          // An input would silently join the lines of a key or certificate.
          const hasLines = /[\r\n]/.test(e.clipboardData?.getData("text").trim() ?? "");
          if (hasLines) e.preventDefault();
          setLostLines(hasLines);
        }}
      />
      {hasLostLines && <p class="banner warn">Nothing was pasted. For a value with several lines, choose a file.</p>}
      <Field type="file" label="Or a file" name="file" hint="Its exact bytes, including a final newline." />
      {exists ? (
        <p class="banner warn">
          <Message
            text={`Tasks that use the secret are replaced. \`gitopsctl secret revert ${name.trim()}\` brings the current value back.`}
          />
        </p>
      ) : (
        <label>
          <span>Available to</span>
          <select name="source">
            <option value="">All sources</option>
            {sources.map((source) => (
              <option value={source.name}>Source {source.name}</option>
            ))}
          </select>
        </label>
      )}
    </Form>
  );
}

function describeScope({ scope, stack = scope?.stack }: Secret) {
  if (stack) return `Stack ${stack}`;
  return scope?.source ? `Source ${scope.source}` : "All sources";
}

function Secrets({ secrets }: { secrets: Secret[] }) {
  const [search] = useParameter("q");
  const missing = useCluster().overview.concerns.filter(
    ({ reason, causedBy }) => reason === "secret.missing" && !causedBy,
  );
  const tools = (
    <OpenDialog kind="secret.set" label="Set secret">
      <SecretForm secrets={secrets} />
    </OpenDialog>
  );
  return (
    <Card title={count(secrets.length, "secret")} tools={tools}>
      {missing.map(({ subject, cause, message }) => (
        <p class="banner warn">
          <Message text={`${subject} waits: ${cause ?? message}`} />
        </p>
      ))}
      <Table
        rows={secrets.filter((s) => matches(search, s.name, s.stack))}
        rowKey={(s) => s.name}
        empty={<Empty icon="secrets" title={search ? "No matching secrets" : "No secrets"} />}
        columns={{
          Secret: (s) => <strong>{s.name}</strong>,
          "Set by": (s) => (s.stack ? <StackLink name={s.stack} /> : "A user"),
          "Available to": describeScope,
          "Readable on": (s) => count(s.nodes, "node"),
          Changed: (s) => <Time at={s.since} />,
          Actions: (s) =>
            !s.stack && (
              <>
                <OpenDialog kind="secret.set" label="Replace">
                  <SecretForm secrets={secrets} initial={s.name} />
                </OpenDialog>
                <OpenDialog kind="secret.remove" label="Remove">
                  <Confirm
                    operation={{ kind: "secret.remove", secret: { name: s.name } }}
                    effect={{ data: s }}
                    subject={s.name}
                    danger
                  >
                    {() => (
                      <p>
                        This deletes the value and the earlier ones for good. It is refused while a stack uses the
                        secret.
                      </p>
                    )}
                  </Confirm>
                </OpenDialog>
              </>
            ),
        }}
      />
    </Card>
  );
}

export function SecretsPage() {
  return (
    <>
      <PageHeader title="Secrets and variables" actions={<Search label="Filter by name" />}>
        Values that are kept outside Git. Secrets and sealed variables are never shown.
      </PageHeader>
      <Loaded query={useQuery("secrets")}>{(secrets) => <Secrets secrets={secrets} />}</Loaded>
      <Variables />
    </>
  );
}
