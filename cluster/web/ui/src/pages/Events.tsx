import { useQuery } from "../api/query";
import type { ClusterEvent } from "../api/types";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, Message, Time } from "../components/text";
import { matches } from "../format";
import { href, taskHref, useParameter } from "../router";

function Subject({ event: { task, stack, service, source } }: { event: ClusterEvent }) {
  if (task)
    return (
      <a class="name" href={taskHref(task)}>
        {task}
      </a>
    );
  if (stack)
    return (
      <a class="name" href={href("stacks", stack)}>
        {service ? `${stack}/${service}` : stack}
      </a>
    );
  return <span class="muted">{source ?? "cluster"}</span>;
}

export function Events({ stack = "", audit }: { stack?: string; audit?: boolean }) {
  const [search] = useParameter("q");
  const query = useQuery("events", { stack, audit: audit ? "1" : "", tail: "1000" });
  const isShown = (e: ClusterEvent) => matches(search, e.kind, e.stack, e.service, e.task, e.actor, e.reason.message);
  return (
    <Card title="Newest first" tools={<Search label="Filter events" />}>
      <Loaded query={query}>
        {(events) => (
          <Table
            rows={events.filter(isShown).reverse()}
            rowKey={(e) => e.key}
            empty={<Empty icon="events" title={search ? "No matching events" : "Nothing has happened yet"} />}
            columns={{
              Time: (e) => <Time at={e.time} />,
              ...(audit && {
                User: (e: ClusterEvent) => (
                  <>
                    <strong>{e.actor}</strong>
                    <small>{e.from}</small>
                  </>
                ),
              }),
              Kind: (e) => <Badge status={e.kind.replaceAll(".", " ")} />,
              Object: (e) => <Subject event={e} />,
              Message: (e) => <Message text={e.reason.message} />,
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

export function EventsPage({ audit }: { audit: boolean }) {
  return (
    <>
      <PageHeader title={audit ? "Audit" : "Events"}>
        {audit ? "Operations by users and API clients." : "Recent activity in the cluster."}
      </PageHeader>
      <Events audit={audit} />
    </>
  );
}
