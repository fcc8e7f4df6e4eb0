import { useQuery } from "../api/query";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, Search, Table } from "../components/layout";
import { HistoryLegend, SiteHistory } from "../components/SiteHistory";
import { Dash, ExternalLink, Message, NodeLink, ServiceLink, State, Time } from "../components/text";
import { matches } from "../format";
import { useParameter } from "../router";

/** Lists the sites of one stack, or of all. */
export function Sites({ stack }: { stack?: string }) {
  const [search] = useParameter("q");
  const sites = useQuery("sites");
  const record = useQuery("incidents", { stack: stack ?? "" });
  const tools = (
    <>
      {!stack && <Search label="Filter sites and routes" />}
      <Action operation={{ kind: "site.check", stack, payload: {} }} />
    </>
  );
  return (
    <Card title="Sites" tools={tools}>
      <Loaded query={sites}>
        {(all) => (
          <Table
            rows={all.filter((s) => (stack ? s.stack === stack : matches(search, s.url, s.stack, s.service, s.node)))}
            rowKey={(s) => String(all.indexOf(s))}
            empty={
              <Empty icon="route" title={search ? "No matching sites" : "No sites"}>
                The hosts of your proxy, routes and published web ports appear here.
              </Empty>
            }
            columns={{
              Site: (s) => <ExternalLink url={s.link}>{s.url}</ExternalLink>,
              "Last 30 days": (s) => (record.data ? <SiteHistory site={s} record={record.data} /> : <Dash />),
              Service: (s) => <ServiceLink stack={s.stack} name={s.service} withStack />,
              Machine: (s) => <NodeLink name={s.node} />,
              Through: (s) => s.proxy ?? <Dash />,
              Answer: (s) => s.answer ?? <Dash />,
              Result: (s) => (
                <>
                  <State of={s} />
                  {s.notWatched && (
                    <details class="muted">
                      <summary>Why it is not watched</summary>
                      <Message text={s.notWatched} />
                    </details>
                  )}
                </>
              ),
              "Same since": (s) => <Time at={s.changed ?? s.asked} />,
            }}
          />
        )}
      </Loaded>
      {!!sites.data?.length && <HistoryLegend />}
    </Card>
  );
}
