package worker

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

func TestHostNamesLeaveOtherLinesAlone(t *testing.T) {
	const own, added = "127.0.0.1 localhost\n", "192.0.2.1 added\n"
	for before, want := range map[string]string{
		own: own, // a task of an earlier release
		own + taskrun.HostNamesBegin + "10.0.0.1\told other\n" + taskrun.HostNamesEnd + added: own + taskrun.HostNamesBegin + "10.0.0.2\tdb\n" +
			taskrun.HostNamesEnd + added,
	} {
		path := filepath.Join(t.TempDir(), "hosts")
		if err := os.WriteFile(path, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := replaceHostNames(path, "10.0.0.2\tdb\n"); err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(path); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
