import { type Query, useQuery } from "../api/query";
import type { RolloutStep, Service, ServiceDetail, Stack, Traffic } from "../api/types";
import { Action } from "../components/Action";
import { sampleInterval } from "../components/Chart";
import { Card, Empty } from "../components/layout";
import { TrafficCharts, UsageCharts } from "../components/metrics";
import { Diff, rolloutChanges } from "../components/Plan";
import { Message } from "../components/text";
import { count } from "../format";
import { href } from "../router";

function describeStep(step: RolloutStep) {
  if (step.weight) return `Shift to ${step.weight}%`;
  if (step.replicas) return `Update ${count(step.replicas, "task")}`;
  if (step.analysis) return `Analyze ${step.analysis.join(", ")}`;
  return step.promote ? "Wait for promotion" : `Pause ${step.pause ?? ""}`;
}

function Steps({ detail: { steps, stage, results } }: { detail: ServiceDetail }) {
  if (!steps) return null;
  return (
    <>
      <ol class="steps">
        {steps.map(describeStep).map((label, i) => (
          <li class={i < stage ? "done" : undefined} aria-current={i === stage ? "step" : undefined}>
            <small>
              Step {i + 1}
              {i < stage && " · done"}
              {i === stage && " · now"}
            </small>
            {label}
          </li>
        ))}
      </ol>
      {steps[stage]?.analysis?.map((name, i) => {
        const { succeeded = 0, failed = 0, inconclusive = 0, last } = results?.[i] ?? {};
        return (
          <p class={`banner ${failed > 0 ? "warn" : "neutral"}`}>
            <strong>{name}:</strong> {succeeded} passed, {failed} failed, {inconclusive} inconclusive. {last}
          </p>
        );
      })}
    </>
  );
}

interface WeightsProps {
  names: [string, string];
  stable: number;
  canary: number;
  traffic?: number;
}

function Weights({ names, stable, canary, traffic }: WeightsProps) {
  const percent = traffic ?? Math.round((100 * canary) / Math.max(stable + canary, 1));
  const basis = traffic === undefined ? "of tasks" : "of requests";
  return (
    <div class="column tight">
      <div class="row">
        <span class="grow">
          <strong>
            {names[0]} {100 - percent}%
          </strong>{" "}
          <span class="muted">
            {basis} · {count(stable, "task")}
          </span>
        </span>
        <span>
          <strong>
            {names[1]} {percent}%
          </strong>{" "}
          <span class="muted">
            {basis} · {count(canary, "task")}
          </span>
        </span>
      </div>
      <div class="weights">
        <span style={{ width: `${percent}%` }} />
      </div>
    </div>
  );
}

interface RolloutProps {
  stack: Stack;
  service: Service;
  detail: ServiceDetail;
  traffic: Query<Traffic>;
}

function Rollout({ stack, service, detail, traffic }: RolloutProps) {
  const target = { stack: service.stack, service: service.name };
  const isRollback = service.step === "rollback";
  const names: [string, string] = detail.steps ? ["Stable", "Canary"] : ["Old", "New"];
  const accepts = (kind: string) => detail.operations?.includes(kind);
  const running = service.tasks?.filter(({ desired }) => desired === "run") ?? [];
  const current = running.filter(({ spec }) => spec === detail.target).map(({ id }) => id);
  const outdated = running.filter(({ spec }) => spec !== detail.target).map(({ id }) => id);
  const [stable, canary] = isRollback ? [current, outdated] : [outdated, current];
  const isFailing = service.reason?.id === "rollout.canary-failing";
  const isWaiting = ["rollout.promote", "rollout.halted"].includes(service.reason?.id ?? "");
  const actions = !isRollback && (
    <>
      {accepts("abort") && <Action operation={{ kind: "abort", ...target }} primary={isFailing} />}
      {accepts("pause") && <Action operation={{ kind: "pause", ...target }} />}
      {detail.steps && accepts("promote") && <Action operation={{ kind: "promote", full: true, ...target }} />}
      {accepts("promote") && <Action operation={{ kind: "promote", ...target }} primary={isWaiting} />}
    </>
  );
  const progress = `${service.updated} of ${count(service.desired, "task")} updated`;
  return (
    <Card title={`${isRollback ? "Rollback" : "Rollout"} of ${service.name}`} tools={actions}>
      <div class="padded column">
        <Steps detail={detail} />
        <p class="muted">
          <Message text={service.reason?.message ?? service.canary?.message ?? progress} />
        </p>
        <Weights
          names={names}
          stable={stable.length}
          canary={canary.length}
          traffic={detail.steps && traffic.data?.weight}
        />
        <Diff changes={rolloutChanges(stack, service.name)} />
      </div>
      {traffic.data && <TrafficCharts traffic={traffic} names={names} />}
      <UsageCharts scope={{ stack: service.stack }} groups={{ [names[0]]: stable, [names[1]]: canary }} />
    </Card>
  );
}

export function Rollouts({ stack }: { stack: Stack }) {
  const active = stack.services.filter(({ step }) => step);
  const traffic = useQuery("traffic", active.length > 0 ? { stack: stack.name } : null, sampleInterval);
  if (active.length === 0)
    return (
      <div class="card">
        <Empty icon="service" title="No rollout in progress">
          Push a commit to start one, or see <a href={href("stacks", stack.name, "history")}>earlier deployments</a>.
        </Empty>
      </div>
    );
  return (
    <>
      {active.map((service) => {
        const detail = stack.details[service.name];
        const data = traffic.data?.find((t) => t.service === service.name);
        return (
          detail && (
            <Rollout
              key={service.name}
              stack={stack}
              service={service}
              detail={detail}
              traffic={{ ...traffic, data }}
            />
          )
        );
      })}
    </>
  );
}
