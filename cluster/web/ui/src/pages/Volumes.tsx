import { useQuery } from "../api/query";
import type { Volume, VolumeSize } from "../api/types";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, Dash, NodeLink, StackLink, Time } from "../components/text";
import { formatBytes, matches } from "../format";
import { useParameter } from "../router";
import { Backups, VolumeOperations } from "./Backups";
import { Standbys } from "./Standbys";

function Size({ size }: { size?: VolumeSize }) {
  if (!size) return <Dash />;
  if (!size.error) return <>{formatBytes(size.bytes)}</>;
  return (
    <>
      {size.bytes > 0 ? `At least ${formatBytes(size.bytes)}` : "Unknown"}
      <small>{size.error}</small>
    </>
  );
}

function LocalData({ stack }: { stack: string }) {
  const [search] = useParameter("q");
  const sizes = useQuery("volumes/sizes", { stack }, 60_000);
  const isShown = (v: Volume) => (!stack || v.stack === stack) && matches(search, v.name, v.stack, v.nodeName);
  return (
    <Card title="Local data" tools={<Search label="Filter volumes" />}>
      {sizes.error && sizes.error.status > 0 && <p class="banner warn">Sizes are missing: {sizes.error.message}</p>}
      <Loaded query={useQuery("volumes")}>
        {(volumes) => (
          <Table
            rows={volumes.filter(isShown)}
            rowKey={(v) => v.key}
            empty={
              <Empty icon="volumes" title={search ? "No matching volumes" : "No volumes"}>
                A volume appears when a task first mounts it.
              </Empty>
            }
            columns={{
              Volume: (v) => (
                <>
                  <strong>{v.name}</strong>
                  <small class="clip" title={v.path}>
                    {v.path}
                  </small>
                </>
              ),
              Stack: (v) => (v.orphan ? v.stack : <StackLink name={v.stack} />),
              Kind: (v) => v.kind,
              Node: (v) => <NodeLink name={v.nodeName} />,
              Size: (v) => <Size size={sizes.data?.find(({ key }) => key === v.key)} />,
              State: (v) => <Badge status={v.orphan ? "Orphaned" : "InUse"} />,
              Since: (v) => <Time at={v.since} />,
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
