import { get } from "../api/client";
import type { Fault, IncidentList, Span } from "../api/incidents";
import { useLoader } from "../api/query";
import type { Responses, Site } from "../api/types";
import { useCluster } from "../cluster";
import { count, formatDateTime, formatSeconds, humanize } from "../format";
import { Incidents } from "./Incidents";
import { Dialog, dialog } from "./overlay";
import { CommitID } from "./text";

const period = 30 * 86_400_000;

function concernsSite({ kind, subject, reason, severity, task }: Fault, { stack, service }: Site) {
  const wasMachineOff = reason === "cluster.standstill" && severity === "critical";
  const isOwn = kind === "service" && subject === `${stack}/${service}`;
  const wasRolledBack = kind === "rollback" && !reason.startsWith("image.") && task?.startsWith(`${stack}/${service}.`);
  return wasMachineOff || wasRolledBack || (isOwn && ["critical", "error"].includes(severity));
}

/** Returns the part of a span that is within the bar, as fractions of its length. */
function placeOf({ began, ended }: Span) {
  const fraction = (time?: string) => Math.min(1, Math.max(0, time ? 1 - (Date.now() - Date.parse(time)) / period : 1));
  return { from: fraction(began), to: fraction(ended) };
}

/** A part is anchored at its end, so that its least width cannot push a recent one out of the bar. */
function Part({ span, kind }: { span: Span; kind: string }) {
  const { from, to } = placeOf(span);
  return to > 0 ? <i class={kind} style={{ right: `${100 * (1 - to)}%`, width: `${100 * (to - from)}%` }} /> : null;
}

function useDeployments(stack: string) {
  const latest = useCluster().overview.stacks.find(({ name }) => name === stack)?.outcome;
  const path = `/v1/history?${new URLSearchParams({ stack })}`;
  const load = (signal: AbortSignal) => get<Responses["history"]>(path, signal);
  const outcomes = useLoader(`${path} ${latest?.started} ${latest?.kind}`, load, "never").data?.outcomes ?? [];
  return outcomes.filter(({ started }) => Date.now() - Date.parse(started) < period);
}

/** A bar of 30 days. It is gray unless the site was watched or down. */
export function SiteHistory({ site, record }: { site: Site; record: IncidentList }) {
  const deployments = useDeployments(site.stack);
  const faults = record.incidents
    .flatMap(({ effects = [], ...cause }) => [cause, ...effects])
    .filter((fault) => concernsSite(fault, site));
  const outages = faults.filter(({ severity }) => severity === "critical");
  const watched =
    record.sites.find((s) => s.url === site.url && s.stack === site.stack && s.service === site.service)?.watched ?? [];
  const seconds = watched.map(placeOf).reduce((sum, { from, to }) => sum + ((to - from) * period) / 1000, 0);
  const coverage = seconds > 0 ? `watched for ${formatSeconds(seconds)}` : "not watched";
  const summary = `${faults.length > 0 ? count(faults.length, "incident") : "No incident"}, ${coverage}`;
  const open = () =>
    dialog.set(
      <Dialog title={`30 days of ${site.url}`}>
        <p>{summary}. A poll can miss a short outage.</p>
        {faults.length > 0 && (
          <div class="card">
            <Incidents faults={faults} />
          </div>
        )}
        {deployments.map(({ started, revision, kind }) => (
          <p>
            <time>{formatDateTime(started)}</time> <CommitID revision={revision} /> {humanize(kind ?? "Started")}
          </p>
        ))}
      </Dialog>,
    );
  return (
    <button type="button" class="link history" onClick={open}>
      <span class="bar">
        {watched.map((span) => (
          <Part span={span} kind="up" />
        ))}
        {faults.map((fault) => (
          <Part span={fault} kind={outages.includes(fault) && !fault.outages ? "down" : "failing"} />
        ))}
        {outages
          .flatMap((fault) => fault.outages ?? [])
          .map((span) => (
            <Part span={span} kind="down" />
          ))}
        {deployments.map(({ started }) => (
          <Part span={{ began: started, ended: started }} kind="deployment" />
        ))}
      </span>
      {summary}
    </button>
  );
}

const legend = { up: "Up", down: "Down", failing: "Failing", unknown: "Not watched", deployment: "Deployment" };

export function HistoryLegend() {
  return (
    <p class="row padded history">
      {Object.entries(legend).map(([kind, label]) => (
        <span class="legend">
          <i class={kind} />
          {label}
        </span>
      ))}
    </p>
  );
}
