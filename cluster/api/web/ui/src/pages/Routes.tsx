import { useQuery } from "../api/query";
import type { Route } from "../api/types";
import { Card, Empty, Loaded, PageHeader, Table } from "../components/layout";
import { Badge, Dash, ExternalLink, Message, ServiceLink, Time } from "../components/text";
import { count, matches } from "../format";
import { useParameter } from "../router";
import { Sites } from "./Sites";

const issuers: Record<string, string> = { acme: "ACME", internal: "Internal CA", custom: "Your own", off: "Off" };

function certificateStatus({ expires }: Route) {
  if (!expires) return "Pending";
  return Date.parse(expires) > Date.now() ? "Valid" : "Expired";
}

function Certificates({ routes }: { routes: Route[] }) {
  const byHost = new Map(routes.filter(({ host, tls }) => host && tls !== "off").map((route) => [route.host, route]));
  return (
    <Card title="Certificates">
      <Table
        rows={[...byHost.values()]}
        rowKey={(r) => r.host ?? ""}
        empty={
          <Empty icon="secrets" title="No certificates">
            Each host of an HTTPS route gets one.
          </Empty>
        }
        columns={{
          Host: (r) => <strong>{r.host}</strong>,
          Status: (r) => <Badge status={certificateStatus(r)} />,
          Issuer: (r) => issuers[r.tls] ?? r.tls,
          Expires: (r) => <Time at={r.expires} />,
        }}
      />
    </Card>
  );
}

export function RoutesPage() {
  const [search] = useParameter("q");
  return (
    <>
      <PageHeader title="Sites">What your services serve, also behind your own proxy.</PageHeader>
      <Sites />
      <Loaded query={useQuery("routes")}>
        {(all) => {
          const routes = all.filter((r) => matches(search, r.url, r.stack, r.service));
          return all.length === 0 ? null : (
            <>
              <Card title={count(all.length, "route")}>
                <Table
                  rows={routes}
                  rowKey={(r) => String(all.indexOf(r))}
                  empty={
                    <Empty icon="route" title="No matching routes">
                      Try another filter.
                    </Empty>
                  }
                  columns={{
                    Route: (r) => (
                      <>
                        <ExternalLink url={r.internal || r.url.includes("*") ? undefined : r.url}>{r.url}</ExternalLink>
                        {r.problems?.map(({ message }) => (
                          <small>
                            <Badge status="Warn" /> <Message text={message} />
                          </small>
                        ))}
                      </>
                    ),
                    Service: (r) => <ServiceLink stack={r.stack} name={r.service} withStack />,
                    Port: (r) => r.port ?? <Dash />,
                    "Ready tasks": (r) => (r.asleep ? <Badge status="Asleep" /> : r.tasks),
                    TLS: (r) => issuers[r.tls] ?? r.tls,
                  }}
                />
              </Card>
              <Certificates routes={routes} />
            </>
          );
        }}
      </Loaded>
    </>
  );
}
