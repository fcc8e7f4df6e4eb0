import { get } from "../api/client";
import { useLoader, useQuery } from "../api/query";
import type { Commit, Outcome, Stack } from "../api/types";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, Table } from "../components/layout";
import { Badge, CommitID, Dash, ExternalLink, Message, Time } from "../components/text";
import { formatDuration } from "../format";

const triggerTitles = { secret: "Secret", variable: "Variable", values: "Stored value for", image: "New image of" };

export function History({ stack: { name: stack, outcome, rollbackTargets } }: { stack: Stack }) {
  const history = useQuery("history", { stack });
  const pulls = useQuery("pull-requests", { stack });
  const path = `/v1/commits?${new URLSearchParams({ stack })}`;
  const commits = useLoader(`${stack}@${outcome.revision.commit}`, (signal) => get<Commit[]>(path, signal), "never");
  const commitOf = (o: Outcome) =>
    o.trigger ? undefined : commits.data?.find(({ commit }) => commit === o.revision.commit);
  return (
    <Card title="Deployments">
      <Loaded query={history}>
        {({ outcomes, labels }) => (
          <Table
            rows={outcomes}
            rowKey={(o) => o.started}
            empty={<Empty icon="jobs" title="No deployments yet" />}
            columns={{
              Outcome: (o) => <Badge status={labels?.[outcomes.indexOf(o)] || o.kind || "Progressing"} />,
              Commit: (o) => (
                <>
                  <CommitID revision={o.revision} />{" "}
                  <strong>
                    {o.trigger ? `${triggerTitles[o.trigger.kind]} ${o.trigger.names}` : commitOf(o)?.subject}
                  </strong>
                  <small>
                    <Message text={o.reason?.message} />
                  </small>
                </>
              ),
              Author: (o) => commitOf(o)?.author.replace(/ <[^<]*>$/, "") ?? <Dash />,
              "Pull request": (o) => {
                const pull = pulls.data?.find(({ mergeCommit }) => mergeCommit === o.revision.commit);
                return pull && !o.trigger ? <ExternalLink url={pull.url}>#{pull.number}</ExternalLink> : <Dash />;
              },
              Started: (o) => <Time at={o.started} />,
              Duration: (o) => (o.ended ? formatDuration(Date.parse(o.ended) - Date.parse(o.started)) : <Dash />),
              Actions: (o) =>
                o !== outcomes[0] &&
                o.kind === "Deployed" &&
                rollbackTargets?.includes(o.revision.commit ?? "") && (
                  <Action operation={{ kind: "rollback", stack, revision: o.revision.commit }} />
                ),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}
