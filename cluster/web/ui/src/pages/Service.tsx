import { get } from "../api/client";
import { useLoader, useQuery } from "../api/query";
import type { Responses, Service, Stack } from "../api/types";
import { useCluster } from "../cluster";
import { ServiceActions } from "../components/Action";
import { Concerns } from "../components/Concerns";
import { Card, Empty, Facts, Loaded, PageHeader } from "../components/layout";
import { Badge, CommitID, ExternalLink, ImageName, Meter, StackLink } from "../components/text";
import { UsageHistory } from "../components/UsageHistory";
import { href } from "../router";
import { serviceStatus } from "../status";
import { Tasks } from "./Task";

function isNested(value: unknown): value is object {
  if (Array.isArray(value)) return value.some((item) => typeof item === "object");
  return typeof value === "object" && value !== null && Object.keys(value).length > 0;
}

function formatValue(value: unknown) {
  return typeof value === "string" && /^[\w/*]([^\n]*\S)?$/.test(value) ? value : JSON.stringify(value);
}

/** Writes JSON as indented lines, with the name of each object first. */
function toLines(value: object): string[] {
  if (Array.isArray(value)) {
    return value.flatMap((item) =>
      (isNested(item) ? toLines(item) : [formatValue(item)]).map((line, i) => (i ? "  " : "- ") + line),
    );
  }
  const rank = ([key]: [string, unknown]) => -["image", "name"].indexOf(key);
  return Object.entries(value)
    .sort((a, b) => rank(a) - rank(b))
    .flatMap(([key, item]) =>
      isNested(item) ? [`${key}:`, ...toLines(item).map((line) => `  ${line}`)] : [`${key}: ${formatValue(item)}`],
    );
}

function Origin({ stack, name }: { stack: Stack; name: string }) {
  const source = useCluster().overview.sources.find((s) => s.name === stack.source);
  const path = `/v1/service/origin?${new URLSearchParams({ stack: stack.name, service: name })}`;
  const { data, error } = useLoader(
    `${path}@${source?.seen?.commit}`,
    (signal) => get<Responses["service/origin"]>(path, signal),
    30_000,
  );
  if (!data?.file) return <span class="muted">{(data || error) && "The position in Git is not known"}</span>;
  return (
    <span class="origin">
      <ExternalLink url={data.url}>{data.line ? `${data.file}:${data.line}` : data.file}</ExternalLink>{" "}
      <span class="muted">at</span> <CommitID revision={data} />
    </span>
  );
}

function Details({ stack, service }: { stack: Stack; service: Service }) {
  const { name, reason, schedule } = service;
  const scope = { stack: stack.name, service: name };
  const config = useQuery("service/config", scope);
  const actions = (
    <>
      <a class="button" href={`${href("stacks", stack.name, "logs")}?${new URLSearchParams({ service: name })}`}>
        Logs
      </a>
      <ServiceActions stack={stack} service={name} />
    </>
  );
  return (
    <>
      <PageHeader title={name} badges={<Badge status={serviceStatus(service)} />} actions={actions}>
        Service of <StackLink name={stack.name} />
      </PageHeader>
      <div class="card">
        <Facts
          facts={{
            ...(schedule
              ? { Schedule: <code>{schedule.cron}</code> }
              : { Ready: <Meter value={service.ready} total={service.desired} /> }),
            Image: <ImageName name={service.image} />,
            Revision: <CommitID revision={service.revision} />,
          }}
        />
        {reason && <Concerns concerns={[{ tone: "neutral", reason }]} />}
      </div>
      <Tasks title="Tasks" tasks={service.tasks ?? []} />
      <UsageHistory scope={scope} />
      <Card title="Effective configuration" tools={<Origin stack={stack} name={name} />}>
        <Loaded query={config}>{(value) => <pre class="mono prose padded">{toLines(value).join("\n")}</pre>}</Loaded>
      </Card>
    </>
  );
}

export function ServicePage({ stack: stackName, name }: { stack: string; name: string }) {
  return (
    <Loaded query={useQuery("stack", { stack: stackName })} title={name}>
      {(stack) => {
        const service = stack.services.find((s) => s.name === name || s.joined?.includes(name));
        if (service) return <Details stack={stack} service={service} />;
        return (
          <>
            <PageHeader title={name} />
            <Empty icon="search" title="No such service">
              See the services of <StackLink name={stackName} />.
            </Empty>
          </>
        );
      }}
    </Loaded>
  );
}
