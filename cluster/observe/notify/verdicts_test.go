package notify

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestVerdicts(t *testing.T) {
	cases, err := sim.VerdictCases()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			received := replayWithNotices(t, c.Frames, c.Notices(c.View()), atOnce)
			if c.End == api.EndRolledBack { // the rollback rightly ends an outage
				received = slices.DeleteFunc(received, func(n notification) bool { return n.Kind == kindRecovered })
			}
			has := func(kind string) bool {
				return slices.ContainsFunc(received, func(n notification) bool { return n.Kind == kind })
			}
			if len(received) == 0 || (received[len(received)-1].Severity == api.NotifySeverityInfo) != c.Works {
				t.Errorf("the last notification is wrong: %+v", received)
			}
			if has(kindDeployed) && c.End != api.EndDeployed {
				t.Errorf("a deployment was announced: %+v", received)
			}
			if c.End != api.EndBlocked && has(kindRolledBack) != (c.End == api.EndRolledBack) {
				t.Errorf("the verdict is %s, but the notifications are %+v", c.End, received)
			}
		})
	}
}

func TestOutageSendsNoEarlierDeployment(t *testing.T) {
	var d destination
	d.Severity = api.NotifySeverityWarning
	if d.accepts(notification{Kind: kindDeployed, Severity: api.NotifySeverityWarning}) {
		t.Error("a destination for warnings gets a deployment that it had skipped")
	}
}
