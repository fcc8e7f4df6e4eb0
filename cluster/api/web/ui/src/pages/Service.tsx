import { get } from "../api/client";
import { useLoader, useQuery } from "../api/query";
import type { Responses, Route, Service, ServiceConfig, Stack } from "../api/types";
import { useCluster } from "../cluster";
import { ServiceActions } from "../components/Action";
import { Concerns } from "../components/Concerns";
import { Card, Empty, Facts, Loaded, PageHeader } from "../components/layout";
import { CommitID, ExternalLink, ImageName, Meter, StackLink, State } from "../components/text";
import { UsageHistory } from "../components/UsageHistory";
import { logsHref, taskHref } from "../router";
import { Tasks } from "./Task";

function isNested(value: unknown): value is object {
  if (Array.isArray(value)) return value.some((item) => typeof item === "object");
  return typeof value === "object" && value !== null && Object.keys(value).length > 0;
}

function formatValue(value: unknown) {
  return typeof value === "string" && /^[\w/*$]([^\n]*\S)?$/.test(value) ? value : JSON.stringify(value);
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

const sealedPrefix = ".values/";

/** Drops empty settings and the secret that carries sealed variables, and names those variables. */
function withoutInternals(value: unknown, isUserMap = false): unknown {
  if (typeof value === "string") return value.replace(/\[\[sealed\.(\w*)\.[0-9a-f]+\]\]/g, (_, name) => `\${${name}}`);
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) {
    const isCarrier = (item: { secret?: string; target?: string }) =>
      item?.secret?.startsWith(sealedPrefix) && item.target?.startsWith("/sealed-");
    return value.filter((item) => !isCarrier(item)).map((item) => withoutInternals(item));
  }
  const entries = Object.entries(value)
    .filter(([key, item]) => isUserMap || (item !== "" && !key.startsWith(sealedPrefix)))
    .map(([key, item]) => [key, withoutInternals(item, ["env", "labels", "headers"].includes(key))] as const);
  const wasEmptied = (key: string, item: unknown) =>
    typeof item === "object" && Object.keys(item ?? {}).length === 0 && key.startsWith("secret");
  return Object.fromEntries(entries.filter(([key, item]) => !wasEmptied(key, item)));
}

/** Shows the port that each route uses. The stored one is only a fallback if the image's port is preferred. */
function withRoutePorts(config: ServiceConfig, live: Route[]): ServiceConfig {
  if (!config.routes) return config;
  const routes = config.routes.map(({ imagePort, ...route }) => {
    const used = live.find(
      ({ host, path, tasks }) => tasks > 0 && host === route.host && (path ?? "") === (route.path ?? ""),
    );
    return imagePort ? { ...route, port: used?.port ?? `the image's only port, or else ${route.port}` } : route;
  });
  return { ...config, routes };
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
  const routes = useQuery("routes", { stack: stack.name }).data?.filter((route) => route.service === name) ?? [];
  const format = (value: ServiceConfig) =>
    toLines(withoutInternals(withRoutePorts(value, routes)) as object).join("\n");
  const running = service.tasks?.find(({ desired, report }) => desired === "run" && report.phase === "running");
  const canExec = useCluster().identity.operations.includes("exec");
  const actions = (
    <>
      <a class="button" href={logsHref(scope)}>
        Logs
      </a>
      {running && canExec && (
        <a class="button" href={taskHref(running.id)}>
          Terminal
        </a>
      )}
      <ServiceActions stack={stack} service={name} />
    </>
  );
  return (
    <>
      <PageHeader title={name} badges={<State of={service} />} actions={actions}>
        Service of <StackLink name={stack.name} />
      </PageHeader>
      <div class="card">
        <Facts
          facts={{
            ...(schedule
              ? { Schedule: <code>{schedule.cron}</code> }
              : { Ready: <Meter value={service.ready} total={service.desired} /> }),
            Image: <ImageName name={service.displayImage ?? service.image} />,
            Revision: <CommitID revision={service.revision} />,
          }}
        />
        {reason && <Concerns concerns={[{ tone: "neutral", reason }]} />}
      </div>
      <Tasks title="Tasks" tasks={service.tasks ?? []} />
      <UsageHistory scope={scope} />
      <Card title="Effective configuration" tools={<Origin stack={stack} name={name} />}>
        <Loaded query={config}>{(value) => <pre class="mono prose padded">{format(value)}</pre>}</Loaded>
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
