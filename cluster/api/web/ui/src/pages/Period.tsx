import { Logs } from "../components/Logs";
import { PageHeader } from "../components/layout";
import { formatClock, formatDay } from "../format";
import { logsHref, route } from "../router";
import { useStore } from "../store";

/** Shows the log lines of a period. Their task or stack may be gone. */
export function PeriodPage({ stack }: { stack: string }) {
  const { service, task, since = "", until } = Object.fromEntries(useStore(route).parameters);
  const newest = (
    <a class="button" href={logsHref({ stack, service })}>
      Newest lines
    </a>
  );
  return (
    <>
      <PageHeader title={service ? `${stack}/${service}` : stack} actions={newest}>
        {formatDay(since)}, {formatClock(since)} to {until ? formatClock(until) : "now"}
      </PageHeader>
      <Logs source={{ stack, service, task, since, until, follow: !until }} tasks={[]} />
    </>
  );
}
