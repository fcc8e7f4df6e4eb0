import { useState } from "preact/hooks";
import { useQuery } from "../api/query";
import type { Variable, VariableScope } from "../api/types";
import { useCluster } from "../cluster";
import { Confirm } from "../components/Action";
import { type Entries, Field, Form, OpenDialog } from "../components/Form";
import { Card, Empty, Loaded, Table } from "../components/layout";
import { count, matches } from "../format";
import { useParameter } from "../router";

interface Row extends Variable {
  scope: VariableScope;
}

function describe({ source, stack, node, file, preview }: VariableScope) {
  const owner = stack ? `Stack ${stack} of ${source}` : `Source ${source}`;
  return [owner, node && `node ${node}`, file, preview && "previews"].filter(Boolean).join(", ");
}

function VariableForm({ row }: { row?: Row }) {
  const { stacks, sources } = useCluster().overview;
  const [isPlain, setPlain] = useState(!!row?.plain);
  const [source, setSource] = useState(sources[0]?.name);
  const submit = (entries: Entries) => {
    const scope = row?.scope ?? { source, stack: entries.text("stack") };
    const variable = { name: entries.text("name"), value: entries.exact("value"), plain: isPlain };
    return { kind: "var.set", payload: { ...scope, variables: [variable] } };
  };
  return (
    <Form title="Set a variable" label="Set" submit={submit}>
      <p>{row && `${describe(row.scope)}. `}Tasks that use the variable are replaced.</p>
      {!row && (
        <>
          <label>
            <span>Source</span>
            <select required value={source} onChange={(e) => setSource(e.currentTarget.value)}>
              {sources.map(({ name }) => (
                <option value={name}>{name}</option>
              ))}
            </select>
          </label>
          <Field label="Stack" name="stack" list="stack-names" placeholder="All stacks of the source" />
          <datalist id="stack-names">
            {stacks
              .filter((stack) => stack.source === source)
              .map(({ name }) => (
                <option value={name} />
              ))}
          </datalist>
        </>
      )}
      <Field label="Name" name="name" required defaultValue={row?.name} readOnly={!!row} />
      <Field
        {...(isPlain ? { type: "text" } : { type: "password" })}
        label="Value"
        name="value"
        required
        defaultValue={row?.value}
      />
      <Field
        type="checkbox"
        label="Store in clear text"
        name="plain"
        checked={isPlain}
        onChange={(e) => setPlain(e.currentTarget.checked)}
        hint="Needed for image, labels and ports. Viewers can then read the value."
      />
    </Form>
  );
}

function RowActions({ row }: { row: Row }) {
  const removal = { kind: "var.remove", payload: { ...row.scope, names: [row.name] } };
  return (
    <>
      <OpenDialog kind="var.set" label="Change">
        <VariableForm row={row} />
      </OpenDialog>
      <OpenDialog kind={removal.kind} label="Remove">
        <Confirm operation={removal} effect={{ data: row }} subject={row.name} danger>
          {({ scope }) => (
            <p>
              {describe(scope)}. Services that use the variable are deployed again without it, unless they require it.
            </p>
          )}
        </Confirm>
      </OpenDialog>
    </>
  );
}

export function Variables() {
  const [search] = useParameter("q");
  const tools = (
    <OpenDialog kind="var.set" label="Set variable">
      <VariableForm />
    </OpenDialog>
  );
  return (
    <Loaded query={useQuery("values")}>
      {({ sets }) => {
        const rows = (sets ?? []).flatMap(({ source, stack, node, file, preview, variables }) =>
          (variables ?? []).map((variable): Row => ({ ...variable, scope: { source, stack, node, file, preview } })),
        );
        return (
          <Card title={count(rows.length, "variable")} tools={tools}>
            <Table
              rows={rows.filter((row) => matches(search, row.name, describe(row.scope)))}
              rowKey={(row) => `${describe(row.scope)} ${row.name}`}
              empty={<Empty icon="secrets" title={search ? "No matching variables" : "No variables"} />}
              columns={{
                Variable: (row) => <strong>{row.name}</strong>,
                For: (row) => describe(row.scope),
                Value: (row) => (row.plain ? <span class="mono">{row.value}</span> : <span class="muted">Sealed</span>),
                Actions: (row) => <RowActions row={row} />,
              }}
            />
          </Card>
        );
      }}
    </Loaded>
  );
}
