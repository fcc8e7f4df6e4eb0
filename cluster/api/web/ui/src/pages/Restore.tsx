import type { Backup, BackupVolume, Snapshot } from "../api/types";
import { Confirm, volumeKey } from "../components/Action";
import { OpenDialog } from "../components/Form";
import { CommitID } from "../components/text";
import { formatDateTime } from "../format";

/** Mirrors api.SnapshotVolumeName. */
function nameInSnapshot({ name, kind }: BackupVolume, stack: string) {
  const prefix = stack + (kind === "volume" ? "_" : "/");
  return name.startsWith(prefix) ? `${kind}:${name.slice(prefix.length)}` : `named:${name}`;
}

/** Mirrors volumes.SplitReplica. */
const replicaOf = (series = "") => series.replace(/\/?dir:.*/, "");

/** Returns the volumes that a snapshot can restore. As in the CLI, data of another node's separate copy cannot. */
export function volumesIn(snapshot: Snapshot, backup: Backup) {
  const node = backup.volumes[0]?.node;
  const isSeparate =
    replicaOf(backup.replica) === node ||
    replicaOf(snapshot.replica) === snapshot.nodeId ||
    backup.rejectedNodes?.includes(snapshot.nodeId);
  if ((isSeparate && snapshot.nodeId !== node) || snapshot.repository !== backup.repository) return [];
  const hasOtherHostPaths = snapshot.nodeId !== node && snapshot.service !== backup.service;
  return backup.volumes
    .filter(({ name }) => !backup.tooLarge?.includes(name))
    .filter(({ kind }) => kind !== "bind" || !hasOtherHostPaths)
    .filter((volume) => snapshot.volumes?.[nameInSnapshot(volume, snapshot.stack)]);
}

/** A button that restores a snapshot, if it fits one of the stack's backups. */
export function Restore({ snapshot, backups }: { snapshot: Snapshot; backups: Backup[] }) {
  const fitting = backups.filter((backup) => volumesIn(snapshot, backup).length > 0);
  const isLost = fitting.some(({ nodeLost }) => nodeLost);
  const targets = fitting.filter(({ nodeLost }) => !isLost || nodeLost);
  const stack = targets[0]?.stack; // the snapshot may be from before a rename
  if (!stack) return null;
  const items = targets.map((backup) => ({
    snapshot: snapshot.id,
    service: backup.service,
    volumes: volumesIn(snapshot, backup).map(volumeKey),
  }));
  const restored = targets.flatMap((backup) => volumesIn(snapshot, backup));
  const lacking = backups
    .filter(
      ({ service, replica }) => service === snapshot.service && replicaOf(replica) === replicaOf(snapshot.replica),
    )
    .flatMap(({ volumes }) => volumes)
    .filter((volume) => !restored.includes(volume));
  const operation = { kind: isLost ? "volume.recover" : "volume.restore", stack, payload: { items } };
  return (
    <OpenDialog kind={operation.kind} label="Restore">
      <Confirm operation={operation} effect={{ data: targets }} subject={`${stack}/${targets[0]?.service}`} danger>
        {() => (
          <>
            {restored.map(({ name }) => (
              <p>
                <strong>{name}</strong> returns to {formatDateTime(snapshot.time)} (snapshot{" "}
                <code>{snapshot.id.slice(0, 8)}</code>, revision <CommitID revision={snapshot.revision} />
                ).
              </p>
            ))}
            {lacking.length > 0 && (
              <p class="banner bad">This snapshot lacks {lacking.map(({ name }) => name).join(", ")}.</p>
            )}
            <p class="banner warn">Later writes are discarded.</p>
            {targets.some(({ inPlace, keepsCopy }) => inPlace && (isLost || !keepsCopy)) ? (
              <p class="banner bad">No copy of the current data on the host path is kept.</p>
            ) : isLost ? (
              <>
                <p>The node with this data is lost. The services start on another node once the data is there.</p>
                <p class="banner bad">
                  This deletes any standby copy, which may be newer. To use that copy instead, run{" "}
                  <code>gitopsctl failover</code>.
                </p>
              </>
            ) : (
              <p>Services that use the data stop briefly. The current data is set aside for seven days.</p>
            )}
          </>
        )}
      </Confirm>
    </OpenDialog>
  );
}
