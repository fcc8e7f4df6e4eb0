package reconcile_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBackupVerifyNeedsUpgradedNodes(t *testing.T) {
	policy := manifest.Backup{Repository: "nas", Consistency: manifest.ConsistencyStopped}
	const released = `{"repository":"nas","consistency":"stopped"}`
	if got := string(manifest.Canonical(policy)); got != released {
		t.Errorf("a policy without verify is encoded as %s, which changes the hashes of releases", got)
	}
	policy.Verify = &manifest.BackupVerify{Cron: "@weekly"}
	for format, refused := range map[int]bool{state.RehearsalFormat - 1: true, state.RehearsalFormat: false} {
		in, err := scenario.Intake("git", "a", "shop\n  db db:1 volume=data")
		if err != nil {
			t.Fatal(err)
		}
		in.Format, in.Bundle.Stacks[0].Service("db").Backup = format, &policy
		s := statetest.New()
		source := state.Source{Name: "git", Yes: true}
		data, err := state.Encode(state.Command{Items: []state.Item{{state.Set("git", source)}}})
		if err == nil {
			_, err = s.Apply(1, 1, data)
		}
		if err != nil {
			t.Fatal(err)
		}
		items := string(manifest.Canonical(accept.Revision(s.View(), in).Items))
		if strings.Contains(items, "db uses x-gitops: backup: verify") != refused {
			t.Errorf("format %d: want refused = %t, got %s", format, refused, items)
		}
	}
}
