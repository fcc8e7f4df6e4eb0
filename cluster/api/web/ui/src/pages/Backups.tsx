import { useQuery } from "../api/query";
import type { Backup, Snapshot, VolumeOperation } from "../api/types";
import { useCluster } from "../cluster";
import { Action, volumeKey } from "../components/Action";
import { Card, Empty, Loaded, Table } from "../components/layout";
import { Dialog, dialog } from "../components/overlay";
import { Badge, CommitID, Dash, Message, Meter, StackLink, Time } from "../components/text";
import { formatBytes } from "../format";
import { AddRepository } from "./Repository";
import { Restore, volumesIn } from "./Restore";

/** Lists the snapshots of one row. Those that belong to no row, as of a removed service, are in each list. */
function Snapshots({ backup }: { backup: Backup }) {
  const { stack, service } = backup;
  const backups = useQuery("volumes/backups", { stack }).data ?? [];
  const query = useQuery("volumes/snapshots", { stack }, "never"); // each request runs restic
  const isListed = (s: Snapshot) =>
    s.service === service || volumesIn(s, backup).length > 0 || !backups.some((b) => b.service === s.service);
  return (
    <Dialog title={`Snapshots of ${stack}/${service}`}>
      <Loaded query={query}>
        {(snapshots) => (
          <Table
            rows={snapshots.filter(isListed).toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time))}
            rowKey={(s) => s.id}
            empty={<Empty icon="volumes" title="No snapshots yet" />}
            columns={{
              Snapshot: (s) => <code>{s.id.slice(0, 8)}</code>,
              Service: (s) => s.service,
              Taken: (s) => (
                <>
                  <Time at={s.time} />
                  <small>{s.trigger}</small>
                </>
              ),
              Revision: (s) => <CommitID revision={s.revision} />,
              Size: (s) => formatBytes(s.bytes),
              Actions: (s) => <Restore snapshot={s} backups={backups} />,
            }}
          />
        )}
      </Loaded>
    </Dialog>
  );
}

function BackupResult({ backup: { error, incomplete, lastSuccess } }: { backup: Backup }) {
  if (error || incomplete)
    return (
      <>
        <Badge status={error ? "Failed" : "Incomplete"} />
        <small>
          <Message text={error ?? incomplete} />
        </small>
      </>
    );
  return <Badge status={lastSuccess ? "Complete" : "NotRun"} />;
}

export function Backups({ stack }: { stack: string }) {
  const repositories = useQuery("repositories", useCluster().identity.stacks ? null : {}).data;
  const isMissing = (b: Backup) => repositories?.every(({ name }) => name !== b.repository);
  const empty = (
    <Empty icon="audit" title="No backups configured">
      Add <code>defaults: backup</code> to gitops.yaml.
    </Empty>
  );
  return (
    <Card title="Backups">
      <Loaded query={useQuery("volumes/backups", { stack })}>
        {(backups) => (
          <Table
            rows={backups}
            rowKey={(b) => `${b.stack}/${b.service}/${b.replica}`}
            empty={empty}
            columns={{
              Service: (b) => (
                <>
                  <StackLink name={b.stack} />/{b.service}
                  <small>{b.replica}</small>
                </>
              ),
              Repository: (b) => (
                <>
                  {b.repository}
                  {isMissing(b) && <small>Does not exist</small>}
                </>
              ),
              "Last attempt": (b) => <BackupResult backup={b} />,
              "Last success": (b) => <Time at={b.lastSuccess} />,
              Size: (b) => (b.lastSuccess ? formatBytes(b.bytes ?? 0) : <Dash />),
              Next: (b) => <Time at={b.next} />,
              Actions: (b) =>
                isMissing(b) ? (
                  <AddRepository name={b.repository} />
                ) : (
                  <>
                    <button type="button" onClick={() => dialog.set(<Snapshots backup={b} />)}>
                      Snapshots
                    </button>
                    {!b.nodeLost && (
                      <Action
                        operation={{
                          kind: "volume.backup",
                          stack: b.stack,
                          payload: { volumes: b.volumes.map(volumeKey), confirm: b.awaitsConfirmation },
                        }}
                      />
                    )}
                  </>
                ),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Progress({ operation: { finished, error, phase, bytes = 0, total = 0 } }: { operation: VolumeOperation }) {
  return finished ? (
    <Badge status={error ? "Failed" : "Complete"} />
  ) : (
    <Meter tone="busy" value={bytes} total={total} label={phase} />
  );
}

export function VolumeOperations({ stack }: { stack: string }) {
  const operations = useQuery("volumes/operations", { stack }).data;
  if (!operations?.length) return null;
  return (
    <Card title="Recent backups, restores and moves">
      <Table
        rows={operations.toSorted((a, b) => Date.parse(b.started) - Date.parse(a.started))}
        rowKey={(o) => o.id}
        columns={{
          Started: (o) => <Time at={o.started} />,
          Status: (o) => <Progress operation={o} />,
          Message: (o) => (
            <>
              {o.summary}
              <small>
                <Message text={o.error ?? o.warning} />
              </small>
            </>
          ),
        }}
      />
    </Card>
  );
}
