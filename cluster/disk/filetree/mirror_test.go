package filetree

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

func runIn(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func TestMirrorFollowsEveryChange(t *testing.T) {
	const describe = `find . ! -type d -printf '%p %y %m %n %s %T@ %l\n' -o -printf '%p %m\n' | sort; find . -type f | sort | xargs cksum`
	src, dst := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	var mirror Mirror
	for _, change := range []string{
		"mkdir a b; echo 1 >a/f; echo 2 >b/f; touch -r a/f b/f; seq 900000 >big; truncate -s 50M sparse; ln -s /etc link; mkfifo pipe",
		"mv a c; mv b a; mv c b", // the files keep their size and times
		"echo x | dd of=big bs=1 seek=5000000 conv=notrunc; echo y >>sparse",
		"ln a/f hard; chmod 4750 big",
		"echo 3 >>hard",
		"cp -p hard new; echo 4 >>new; mv new hard",
		"truncate -s 100 big; truncate -s 3M big",
		"rm -r link b; mkdir link; echo 5 >link/passwd; ln -s a b",
	} {
		time.Sleep(20 * time.Millisecond) // so that the change has another time
		runIn(t, src, change)
		if err := errors.Join(mirror.Update(t.Context(), src, dst, Pass{Settled: time.Now()}), mirror.Sync(dst)); err != nil {
			t.Fatal(change, err)
		}
		if got, want := runIn(t, dst, describe), runIn(t, src, describe); got != want {
			t.Fatalf("after %s, the copy has\n%swant\n%s", change, got, want)
		}
	}
	if used := runIn(t, dst, "du -m sparse | cut -f1"); used != "1\n" {
		t.Errorf("the sparse file takes %s MB", used)
	}
	if err := mirror.Update(t.Context(), src, dst, Pass{}); err != nil || len(mirror.unsynced) > 0 {
		t.Errorf("a pass without changes wrote %v: %v", mirror.unsynced, err)
	}
}
