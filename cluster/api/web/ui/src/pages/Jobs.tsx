import { useQuery } from "../api/query";
import type { Service } from "../api/types";
import { Action } from "../components/Action";
import { Card, Empty, Loaded, PageHeader, Table } from "../components/layout";
import { Badge, Dash, ServiceLink, StackLink, State, Time } from "../components/text";
import { count } from "../format";
import { taskHref } from "../router";
import { taskStatus } from "../status";
import { Tasks } from "./Task";

function newestRuns(jobs: Service[]) {
  return jobs.flatMap(({ tasks = [] }) => tasks).sort((a, b) => Date.parse(b.made) - Date.parse(a.made));
}

function LastRun({ job }: { job: Service }) {
  const [run] = newestRuns([job]);
  return run ? (
    <a href={taskHref(run.id)}>
      <Badge status={taskStatus(run)} /> <Time at={run.made} />
    </a>
  ) : (
    <Dash />
  );
}

export function JobsPage() {
  const runnable = useQuery("jobs/runnable").data;
  const empty = (
    <Empty icon="jobs" title="No jobs">
      Add <code>x-gitops: schedule</code> to a service to run it periodically.
    </Empty>
  );
  return (
    <>
      <PageHeader title="Jobs">Scheduled and one-time work.</PageHeader>
      <Loaded query={useQuery("jobs")}>
        {(jobs) => (
          <>
            <Card title={count(jobs.length, "job")}>
              <Table
                rows={jobs}
                rowKey={(j) => `${j.stack}/${j.name}`}
                empty={empty}
                columns={{
                  Job: (j) => <ServiceLink stack={j.stack} name={j.name} />,
                  Stack: (j) => <StackLink name={j.stack} />,
                  State: (j) => <State of={j} />,
                  Schedule: ({ schedule }) =>
                    schedule ? (
                      <>
                        <code>{schedule.cron}</code> {schedule.timeZone ?? "UTC"}
                      </>
                    ) : (
                      "On deployment"
                    ),
                  "Last run": (j) => <LastRun job={j} />,
                  "Next run": (j) => <Time at={j.next} />,
                  Actions: (j) =>
                    runnable?.includes(`${j.stack}/${j.name}`) && (
                      <Action operation={{ kind: "job.run", stack: j.stack, service: j.name }} />
                    ),
                }}
              />
            </Card>
            {jobs.length > 0 && <Tasks title="Runs" tasks={newestRuns(jobs)} />}
          </>
        )}
      </Loaded>
    </>
  );
}
