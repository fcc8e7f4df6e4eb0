package restic

import (
	"os"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

var damagedID, intactID = strings.Repeat("a", 64), strings.Repeat("b", 64)

// strictRestic behaves as restic 0.20 does beside a damaged snapshot file.
var strictRestic = `case "$*" in
list*) echo ` + damagedID + `; echo ` + intactID + ` ;;
snapshots*--tag* | snapshots*aaaa*) echo 'failed to load snapshot aaaaaaaa: LoadRaw(<snapshot/aaaaaaaaaa>): invalid data' >&2; exit 1 ;;
snapshots*) echo '[{"id": "` + intactID + `", "tags": ["gitopsd"]}]' ;;
forget*cccc*) echo 'no matching ID found for prefix "cccc"' >&2; exit 1 ;;
backup*--force*) echo '{"message_type": "summary", "snapshot_id": "` + intactID + `"}' ;;
backup*) echo 'failed to load snapshot aaaaaaaa: invalid data' >&2; exit 1 ;;
esac`

func TestDamagedSnapshotBlocksNoOther(t *testing.T) {
	installScript(t, strictRestic)
	var repo Repository
	if all, err := repo.AllSnapshots(t.Context()); err != nil || len(all) != 1 || all[0].ID != intactID {
		t.Errorf("the listing has %+v, %v", all, err)
	}
	if _, err := repo.Snapshot(t.Context(), intactID); err != nil {
		t.Error(err)
	}
	if _, err := repo.Snapshot(t.Context(), damagedID); err == nil || !strings.Contains(err.Error(), "delete snapshots/aaaaaaaa*") {
		t.Errorf("the error names no repair: %v", err)
	}
	for _, parent := range []string{"", damagedID} {
		var s api.Snapshot
		if err := repo.Backup(t.Context(), &s, Input{Parent: parent}, nil); err != nil || s.ID != intactID {
			t.Errorf("the backup with the parent %q has the ID %q: %v", parent, s.ID, err)
		}
	}
}

func TestForgetSkipsASnapshotThatIsGone(t *testing.T) {
	calls := installScript(t, strictRestic)
	if err := new(Repository).Forget(t.Context(), []string{strings.Repeat("c", 64), intactID}, false); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(calls)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if last := lines[len(lines)-1]; err != nil || !strings.HasPrefix(last, "forget") || !strings.Contains(last, intactID) {
		t.Errorf("the calls are %s, %v", text, err)
	}
}
