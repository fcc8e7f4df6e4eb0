import { useState } from "preact/hooks";
import { APIError } from "../api/client";
import { useQuery } from "../api/query";
import type { StackSummary, Variable, VariableScope } from "../api/types";
import { useCluster } from "../cluster";
import { Confirm } from "../components/Action";
import { type Entries, Field, Form, OpenDialog } from "../components/Form";
import { Card, Empty, Loaded, Table } from "../components/layout";
import { Badge, Message } from "../components/text";
import { count, matches } from "../format";
import { useParameter } from "../router";
import { findReason } from "../status";

interface Row extends Variable {
  scope: VariableScope;
}

function describe({ source, stack, node, file, preview }: VariableScope) {
  const owner = stack ? `Stack ${stack} of ${source}` : `Source ${source}`;
  return [owner, node && `node ${node}`, file, preview && "previews"].filter(Boolean).join(", ");
}

/** As the server requires it. */
const validName = /^[\p{L}\p{N}_.[\]-]{1,200}$/u;

function stacksIn({ source, stack, node }: VariableScope, all: StackSummary[]) {
  return all.filter((s) => s.source === source && (!stack || s.name === stack) && (!node || s.node === node));
}

/** Says whose services restart for a new value, and which stacks do not get it yet. */
function Effect({ scope }: { scope: VariableScope }) {
  const stacks = stacksIn(scope, useCluster().overview.stacks);
  if (scope.preview) return <p>The services of previews restart if they use the variable.</p>;
  if (scope.stack && stacks.length === 0)
    return (
      <p class="banner warn">
        {scope.source} has no stack {scope.stack}. Nothing uses the variable until it has.
      </p>
    );
  const frozen = stacks.filter((stack) => findReason(stack, "stack.pinned", "stack.suspended"));
  const names = stacks.filter((stack) => !frozen.includes(stack)).map(({ name }) => name);
  return (
    <>
      {names.length > 0 && (
        <p>
          The services of {names.length > 5 ? count(names.length, "stack") : names.join(", ")} restart if they use the
          variable.
        </p>
      )}
      {frozen.map((stack) => (
        <p class="banner warn">
          {stack.name} gets the change only once it is no longer{" "}
          {findReason(stack, "stack.pinned") ? "pinned" : "suspended"}.
        </p>
      ))}
    </>
  );
}

function describeLines(value: string) {
  const lines = count(value.replace(/\n$/, "").split("\n").length, "line");
  return value.endsWith("\n") ? `${lines}, with a newline at the end.` : value.includes("\n") && `${lines}.`;
}

function VariableForm({ rows, row }: { rows: Row[]; row?: Row }) {
  const { stacks, sources } = useCluster().overview;
  const [isPlain, setPlain] = useState(!!row?.plain);
  const [source, setSource] = useState(sources[0]?.name);
  const [stack, setStack] = useState("");
  const [name, setName] = useState(row?.name ?? "");
  const [lines, setLines] = useState(describeLines(row?.value ?? ""));
  const scope = row?.scope ?? { source, stack: stack || undefined };
  const exists = rows.some((other) => other.name === name && describe(other.scope) === describe(scope));
  const submit = (entries: Entries) => {
    if (!validName.test(name)) throw new APIError("The name is invalid; use at most 200 letters, digits, ., - and _.");
    const variable = { name, value: entries.exact("value"), plain: isPlain };
    return { kind: "var.set", payload: { ...scope, variables: [variable] } };
  };
  return (
    <Form title="Set a variable" label={exists ? "Replace" : "Set"} submit={submit}>
      {row ? (
        <p>{describe(row.scope)}.</p>
      ) : (
        <>
          <label>
            <span>Source</span>
            <select required value={source} onChange={(e) => setSource(e.currentTarget.value)}>
              {sources.map(({ name }) => (
                <option value={name}>{name}</option>
              ))}
            </select>
          </label>
          <Field
            label="Stack"
            name="stack"
            list="stack-names"
            placeholder="All stacks of the source"
            onInput={(e) => setStack(e.currentTarget.value.trim())}
          />
          <datalist id="stack-names">
            {stacksIn({ source }, stacks).map(({ name }) => (
              <option value={name} />
            ))}
          </datalist>
        </>
      )}
      <Field
        label="Name"
        name="name"
        required
        defaultValue={row?.name}
        readOnly={!!row}
        onInput={(e) => setName(e.currentTarget.value.trim())}
      />
      <label>
        <span>Value</span>
        {/* An input would join the lines of a key or certificate. */}
        <textarea
          name="value"
          class={isPlain ? "mono" : "mono concealed"}
          rows={3}
          required
          autocapitalize="off"
          autocomplete="off"
          spellcheck={false}
          defaultValue={row?.value}
          onInput={(e) => setLines(describeLines(e.currentTarget.value))}
        />
        {lines && <small>{lines}</small>}
      </label>
      <Field
        type="checkbox"
        label="Store in clear text"
        name="plain"
        checked={isPlain}
        onChange={(e) => setPlain(e.currentTarget.checked)}
        hint="Needed for image, labels and ports. Viewers can then read the value."
      />
      {exists && (
        <p class="banner warn">
          <Message text={`This replaces the value of ${name}. \`gitopsctl var revert\` brings it back.`} />
        </p>
      )}
      <Effect scope={scope} />
    </Form>
  );
}

function RowActions({ row }: { row: Row }) {
  const removal = { kind: "var.remove", payload: { ...row.scope, names: [row.name] } };
  return (
    <>
      <OpenDialog kind="var.set" label="Change">
        <VariableForm rows={[row]} row={row} />
      </OpenDialog>
      <OpenDialog kind={removal.kind} label="Remove">
        <Confirm operation={removal} effect={{ data: row }} subject={row.name} danger>
          {({ scope }) => (
            <>
              <p>
                {describe(scope)}. Services are deployed again without it. A stack that needs it waits for a value or an
                approval.
              </p>
              <Effect scope={scope} />
            </>
          )}
        </Confirm>
      </OpenDialog>
    </>
  );
}

export function Variables() {
  const [search] = useParameter("q");
  const { stacks } = useCluster().overview;
  const isUnused = ({ scope }: Row) => scope.stack && !scope.preview && stacksIn(scope, stacks).length === 0;
  return (
    <Loaded query={useQuery("values")}>
      {({ sets }) => {
        const rows = (sets ?? []).flatMap(({ source, stack, node, file, preview, variables }) =>
          (variables ?? []).map((variable): Row => ({ ...variable, scope: { source, stack, node, file, preview } })),
        );
        const tools = (
          <OpenDialog kind="var.set" label="Set variable">
            <VariableForm rows={rows} />
          </OpenDialog>
        );
        return (
          <Card title={count(rows.length, "variable")} tools={tools}>
            <Table
              rows={rows.filter((row) => matches(search, row.name, describe(row.scope)))}
              rowKey={(row) => `${describe(row.scope)} ${row.name}`}
              empty={<Empty icon="secrets" title={search ? "No matching variables" : "No variables"} />}
              columns={{
                Variable: (row) => <strong>{row.name}</strong>,
                For: (row) => (
                  <>
                    {describe(row.scope)} {isUnused(row) && <Badge status="No such stack" tone="warn" />}
                  </>
                ),
                Value: (row) =>
                  row.plain ? <span class="mono prose">{row.value}</span> : <span class="muted">Sealed</span>,
                Actions: (row) => <RowActions row={row} />,
              }}
            />
          </Card>
        );
      }}
    </Loaded>
  );
}
