import { useQuery } from "../api/query";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { StackLink, Time } from "../components/text";
import { count, matches } from "../format";
import { useParameter } from "../router";

export function SecretsPage() {
  const [search] = useParameter("q");
  return (
    <>
      <PageHeader title="Secrets">
        Values are never shown. Set one with <code>gitopsctl secret set</code>.
      </PageHeader>
      <Loaded query={useQuery("secrets")}>
        {(secrets) => (
          <Card title={count(secrets.length, "secret")} tools={<Search label="Filter secrets" />}>
            <Table
              rows={secrets.filter((s) => matches(search, s.name, s.stack))}
              rowKey={(s) => s.name}
              empty={<Empty icon="secrets" title={search ? "No matching secrets" : "No secrets"} />}
              columns={{
                Secret: (s) => <strong>{s.name}</strong>,
                "Set by": (s) => (s.stack ? <StackLink name={s.stack} /> : "A user"),
                "Readable on": (s) => count(s.nodes, "node"),
                Changed: (s) => <Time at={s.since} />,
              }}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}
