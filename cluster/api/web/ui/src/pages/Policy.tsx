import { useQuery } from "../api/query";
import type { Exemption, Policy } from "../api/types";
import { Card, Empty, Loaded, PageHeader, Search, Table } from "../components/layout";
import { Badge, CommitID, Dash, Message, StackLink } from "../components/text";
import { count, matches } from "../format";
import { useParameter } from "../router";

const day = 24 * 60 * 60 * 1000;
const warningPeriod = 14 * day;

function exemptionStatus({ until }: Exemption) {
  const left = Date.parse(until) - Date.now();
  if (left <= 0) return "Expired";
  return left <= warningPeriod ? "Expiring" : "Valid";
}

function lastDay({ until }: Exemption) {
  return until.startsWith("9999-") ? "never" : new Date(Date.parse(until) - 1).toISOString().slice(0, 10);
}

function Exemptions({ all, search }: { all: Exemption[]; search: string }) {
  return (
    <Card title={count(all.length, "exemption")} tools={<Search label="Filter exemptions and rules" />}>
      <Table
        rows={all
          .filter((x) => matches(search, x.rule, x.stack, x.service, x.source, x.reason))
          .sort((a, b) => a.until.localeCompare(b.until))}
        rowKey={(x) => String(all.indexOf(x))}
        empty={<Empty icon="policy" title={search ? "No matching exemptions" : "No exemptions"} />}
        columns={{
          Stack: (x) => (
            <>
              <StackLink name={x.stack} />
              <small>{[x.service, x.path].filter(Boolean).join(" ")}</small>
            </>
          ),
          Rule: (x) => <code>{x.rule}</code>,
          Status: (x) => <Badge status={exemptionStatus(x)} />,
          "Last day": lastDay,
          Reason: (x) => x.reason,
        }}
      />
    </Card>
  );
}

function Rules({ policy, search }: { policy: Policy; search: string }) {
  const isCustom = (set: string) => Number(set === "custom");
  return (
    <Card title={count(policy.rules.length, "rule")}>
      <Table
        rows={policy.rules
          .filter((r) => matches(search, r.id, r.title, r.file))
          .sort((a, b) => isCustom(b.set) - isCustom(a.set))}
        rowKey={(r) => r.id}
        empty={<Empty icon="policy" title="No matching rules" />}
        columns={{
          Rule: (r) => (
            <>
              <strong>{r.title}</strong>
              <small>{r.id}</small>
            </>
          ),
          Level: (r) => <Badge status={policy.sets[r.set] ?? "off"} />,
          Fix: (r) => (r.wayOut ? <Message text={r.wayOut} /> : <Dash />),
        }}
      />
    </Card>
  );
}

export function PolicyPage() {
  const [search] = useParameter("q");
  const query = useQuery("policy");
  return (
    <>
      <PageHeader title="Policy">
        The rules in force, at the levels of stacks without their own.
        {query.data?.source && (
          <>
            {" "}
            From source {query.data.source} at <CommitID revision={query.data.revision} />.
          </>
        )}
      </PageHeader>
      <Loaded query={query}>
        {(policy) => (
          <>
            <Exemptions all={policy.exemptions} search={search} />
            <Rules policy={policy} search={search} />
          </>
        )}
      </Loaded>
    </>
  );
}
