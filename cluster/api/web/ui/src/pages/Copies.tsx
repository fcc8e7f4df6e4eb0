import { useQuery } from "../api/query";
import type { DataCopy } from "../api/types";
import { Confirm } from "../components/Action";
import { OpenDialog } from "../components/Form";
import { Card, Table } from "../components/layout";
import { NodeLink, RestoreWarnings, Time } from "../components/text";
import { formatBytes, formatDateTime, humanize } from "../format";

/** The actions apply to all copies with the ID, because one alone may not match the others. */
function Actions({ copy, all }: { copy: DataCopy; all: DataCopy[] }) {
  if (!copy.path) return null;
  const { id, taken, images } = copy;
  const effect = { data: all.filter((c) => c.id === id && c.path).map((c) => c.data) };
  const recover = { kind: "volume.recover-copy", payload: { id } };
  const discard = { kind: "volume.discard-copy", payload: { id } };
  return (
    <>
      <OpenDialog kind={recover.kind} label="Bring back">
        <Confirm operation={recover} effect={effect} subject={`copy ${id}`} label="Bring back" danger>
          {(names) => (
            <>
              <p class="banner warn">
                This returns {names.join(", ")} to the state of {formatDateTime(taken)}.
              </p>
              <RestoreWarnings warnings={all.flatMap((c) => (c.id === id && c.warnings) || [])} />
              <p>Its services stop meanwhile, and what it replaces is set aside in turn.</p>
              {images && (
                <p>
                  It was written by {images.join(", ")}. To roll the code back too, run{" "}
                  <code>gitopsctl rollback {copy.stack} --with-data</code> instead.
                </p>
              )}
            </>
          )}
        </Confirm>
      </OpenDialog>
      <OpenDialog kind={discard.kind} label="Delete">
        <Confirm operation={discard} effect={effect} subject={`copy ${id}`} label="Delete" danger>
          {(names) => <p class="banner warn">This copy of {names.join(", ")} is deleted for good.</p>}
        </Confirm>
      </OpenDialog>
    </>
  );
}

export function Copies({ stack }: { stack: string }) {
  const all = useQuery("volumes/copies", { stack }).data;
  if (!all?.length) return null;
  return (
    <Card title="Checkpoints and data set aside">
      <Table
        rows={all}
        rowKey={(c) => `${c.id}/${c.node}/${c.data}`}
        columns={{
          Data: (c) => (
            <>
              <strong>{c.data}</strong>
              <small class="clip" title={c.path}>
                {c.id} {c.images?.join(", ")}
              </small>
            </>
          ),
          Kind: (c) => humanize(c.kind),
          Node: (c) => <NodeLink name={c.node} />,
          Taken: (c) => <Time at={c.taken} />,
          Size: (c) => (c.skipped ? `None: it ${c.skipped}` : formatBytes(c.bytes)),
          Actions: (c) => <Actions copy={c} all={all} />,
        }}
      />
    </Card>
  );
}
