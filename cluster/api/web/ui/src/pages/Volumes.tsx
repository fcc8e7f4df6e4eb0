import { useQuery } from "../api/query";
import type { DataStatus } from "../api/types";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, Dash, Message, NodeLink, StackLink, Time } from "../components/text";
import { formatBytes, matches } from "../format";
import { useParameter } from "../router";
import { Backups, VolumeOperations } from "./Backups";
import { Copies } from "./Copies";
import { Standbys } from "./Standbys";

function Size({ data: { bytes, partial } }: { data: DataStatus }) {
  if (bytes === undefined) return <Dash />;
  return <>{partial ? `At least ${formatBytes(bytes)}` : formatBytes(bytes)}</>;
}

const badges = { saved: "Saved", "at-risk": "AtRisk", unsaved: "Unsaved", excluded: "Excluded" };

function BackupState({ data: { state, detail, leftOut } }: { data: DataStatus }) {
  return (
    <>
      <Badge status={badges[state]} />
      <small>
        <Message text={detail ?? (leftOut && `without ${leftOut.join(", ")}`)} />
      </small>
    </>
  );
}

function LocalData({ stack }: { stack: string }) {
  const [search] = useParameter("q");
  const volumes = useQuery("volumes").data;
  const volumeOf = (d: DataStatus) => volumes?.find(({ key }) => key === d.key);
  return (
    <Card title="Local data" tools={<Search label="Filter volumes" />}>
      <Loaded query={useQuery("volumes/status", { stack }, 10_000)}>
        {(all) => (
          <Table
            rows={all.filter((d) => matches(search, d.name, d.stack, d.node))}
            rowKey={(d) => d.key ?? d.name}
            empty={
              <Empty icon="volumes" title={search ? "No matching volumes" : "No volumes"}>
                A volume appears when a task first mounts it.
              </Empty>
            }
            columns={{
              Volume: (d) => (
                <>
                  <strong>{d.name}</strong>
                  <small class="clip" title={volumeOf(d)?.path}>
                    {d.kind === "bind" ? "host path" : volumeOf(d)?.path}
                  </small>
                </>
              ),
              Stack: (d) => (volumeOf(d)?.orphan ? d.stack : <StackLink name={d.stack} />),
              Node: (d) => (d.node ? <NodeLink name={d.node} /> : <Dash />),
              Size: (d) => <Size data={d} />,
              "Last backup": (d) => <Time at={d.lastBackup} />,
              State: (d) => <BackupState data={d} />,
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

export function Volumes({ stack = "" }: { stack?: string }) {
  return (
    <>
      <LocalData stack={stack} />
      <Backups stack={stack} />
      <Copies stack={stack} />
      <Standbys stack={stack} />
      <VolumeOperations stack={stack} />
    </>
  );
}

export function VolumesPage() {
  return (
    <>
      <PageHeader title="Volumes">Data on the nodes, and its backups.</PageHeader>
      <Volumes />
    </>
  );
}
