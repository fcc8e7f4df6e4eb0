package volumes_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBackupPolicyKeepsItsEncoding(t *testing.T) {
	policy := manifest.Backup{Repository: "nas", Consistency: manifest.ConsistencyStopped}
	const released = `{"repository":"nas","consistency":"stopped"}`
	if got := string(manifest.Canonical(policy)); got != released {
		t.Errorf("a policy without verify is encoded as %s, which changes the hashes of releases", got)
	}
}
