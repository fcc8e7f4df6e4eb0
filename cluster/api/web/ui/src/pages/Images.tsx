import { useQuery } from "../api/query";
import { Card, Empty, Loaded, NodeErrors, PageHeader, Search, Table } from "../components/layout";
import { Badge, Dash, ImageName, NodeLink, Time } from "../components/text";
import { count, formatBytes, matches } from "../format";
import { useParameter } from "../router";

export function ImagesPage() {
  const [search] = useParameter("q");
  return (
    <>
      <PageHeader title="Images">
        What each node stores. Free space with <code>gitopsctl image prune</code>.
      </PageHeader>
      <Loaded query={useQuery("images", {}, 60_000)}>
        {(nodes) => {
          const images = nodes
            .flatMap(({ node, images }) =>
              images.map((image) => ({ ...image, node, name: image.names?.[0] ?? image.digest })),
            )
            .sort((a, b) => a.name.localeCompare(b.name));
          return (
            <Card title={count(images.length, "image")} tools={<Search label="Filter images" />}>
              <NodeErrors answers={nodes} />
              <Table
                rows={images.filter((i) =>
                  matches(search, i.node, i.status, i.digest, ...(i.names ?? []), ...(i.stacks ?? [])),
                )}
                rowKey={(i) => `${i.node} ${i.name} ${i.digest}`}
                empty={<Empty icon="images" title={search ? "No matching images" : "No images"} />}
                columns={{
                  Image: (i) => (
                    <>
                      <ImageName name={i.name} />
                      <small title={i.digest}>{i.digest.slice(0, 19)}</small>
                    </>
                  ),
                  Node: (i) => <NodeLink name={i.node} />,
                  Status: (i) => <Badge status={i.status === "in use" ? "InUse" : i.status} />,
                  Stacks: (i) => i.stacks?.join(", ") || <Dash />,
                  Size: (i) => formatBytes(i.size),
                  Added: (i) => <Time at={i.added} />,
                }}
              />
            </Card>
          );
        }}
      </Loaded>
    </>
  );
}
