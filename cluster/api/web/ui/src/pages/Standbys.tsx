import { APIError } from "../api/client";
import { useQuery } from "../api/query";
import type { Standby } from "../api/types";
import { Confirm } from "../components/Action";
import { OpenDialog } from "../components/Form";
import { Card, Table } from "../components/layout";
import { Dash, Message, NodeLink, StackLink, Time } from "../components/text";
import { formatDateTime, humanize } from "../format";

const tones: Record<string, string> = { current: "good", "failing over": "busy", "failed over": "neutral" };

function nameOf({ stack, service, slot }: Standby) {
  return `${stack}/${service}${slot ? `.${slot}` : ""}`;
}

function Cost({ standby }: { standby: Standby }) {
  const { from, to, taken = "", loss = "0s", fromLost, fromMissing, canSwitch, beforeRestore, undoneJobs } = standby;
  return (
    <>
      <p class="banner warn">
        Starting {nameOf(standby)} on {to} gives up at most {loss} of writes, those after {formatDateTime(taken)}
        {fromLost || fromMissing ? "." : ", and any until it stops."}
      </p>
      {!fromLost && !fromMissing && (
        <p>
          If {from} works, {canSwitch ? "Switch over" : <code>gitopsctl volume move</code>} would lose none.
        </p>
      )}
      {beforeRestore && <p class="banner bad">The copy is from before the last restore, so this undoes the restore.</p>}
      {undoneJobs && <p class="banner bad">This may undo the job {undoneJobs.join(" and ")}.</p>}
      <p>Services that share its volumes move too. {from} keeps its old data aside.</p>
    </>
  );
}

/** It loads the standby once. The server refuses a copy that is older than the one that the dialog describes. */
function ConfirmFailover({ of, isSwitch }: { of: Standby; isSwitch?: boolean }) {
  const query = useQuery("standbys", { stack: of.stack }, "never");
  const standby = query.data?.find(({ id }) => id === of.id);
  const payload = { id: of.id, taken: standby?.taken, undoRestore: standby?.beforeRestore, switch: isSwitch };
  const operation = { kind: "standby.failover", payload };
  const label = isSwitch ? "Switch over" : "Fail over";
  const error = query.data && !standby ? new APIError("This standby copy no longer exists.", 404) : query.error;
  return (
    <Confirm operation={operation} effect={{ data: standby, error }} subject={nameOf(of)} label={label} danger>
      {(current) =>
        isSwitch ? (
          <p>
            {nameOf(current)} stops on {current.from}, sends its last changes and starts on {current.to}, which loses no
            writes.
          </p>
        ) : (
          <Cost standby={current} />
        )
      }
    </Confirm>
  );
}

function Actions({ standby }: { standby: Standby }) {
  if (standby.state !== "current" && standby.state !== "stale") return null;
  return (
    <>
      {standby.canSwitch && (
        <OpenDialog kind="standby.failover" label="Switch over">
          <ConfirmFailover of={standby} isSwitch />
        </OpenDialog>
      )}
      <OpenDialog kind="standby.failover" label="Fail over">
        <ConfirmFailover of={standby} />
      </OpenDialog>
    </>
  );
}

function State({ standby: { state, problem, failure } }: { standby: Standby }) {
  const isFailing = state === "current" && problem;
  return (
    <>
      <span class={`badge ${(!isFailing && tones[state]) || "warn"}`}>
        {isFailing ? "Last pass failed" : humanize(state)}
      </span>
      {[problem, failure && `The last failover was abandoned: ${failure}`].map(
        (text) =>
          text && (
            <small>
              <Message text={text} />
            </small>
          ),
      )}
    </>
  );
}

export function Standbys({ stack }: { stack: string }) {
  const standbys = useQuery("standbys", { stack }).data;
  if (!standbys?.length) return null;
  return (
    <Card title="Standby copies">
      <Table
        rows={standbys}
        rowKey={(s) => s.id}
        columns={{
          Service: (s) => (
            <>
              <StackLink name={s.stack} />
              {nameOf(s).slice(s.stack.length)}
            </>
          ),
          From: (s) => <NodeLink name={s.from} />,
          To: (s) => <NodeLink name={s.to} />,
          Copied: (s) => (s.taken ? <Time at={s.taken} /> : <Dash />),
          State: (s) => <State standby={s} />,
          Actions: (s) => <Actions standby={s} />,
        }}
      />
    </Card>
  );
}
