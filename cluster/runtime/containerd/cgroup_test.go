package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func TestUsageIsSampledFromOpenFiles(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root := t.TempDir()
	dir, moved := filepath.Join(root, "group"), filepath.Join(root, "moved")
	write := func(dir, cache, memory, cpu string) {
		t.Helper()
		must(os.MkdirAll(dir, 0o700))
		for name, text := range map[string]string{"memory.stat": cache, "memory.current": memory, "cpu.stat": cpu} {
			must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
	}
	relative, err := filepath.Rel(cgroupRoot, dir)
	must(err)
	r, group := new(Runtime), cgroup{path: relative, unified: true, sampled: new(sync.Map)}
	r.groups.Store("web", group)
	expect := func(when string, want runtime.Stats) {
		t.Helper()
		if got, err := r.Stats(t.Context(), "web"); err != nil || got != want {
			t.Fatalf("%s: got %+v, %v; want %+v", when, got, err, want)
		}
	}

	write(dir, "inactive_file_x 7\ninactive_file 100\n", "300\n", "usage_usec 1000000\nuser_usec 5\n")
	expect("at first", runtime.Stats{Memory: 200, CPUTotal: time.Second})

	must(os.Rename(dir, moved))
	write(moved, "inactive_file 1\n", "51\n", "usage_usec 2000000\n")
	expect("without a path", runtime.Stats{Memory: 50, CPUTotal: 2 * time.Second})
	if n := testing.AllocsPerRun(100, func() { group.sample("", "memory.stat", "inactive_file ") }); n >= 1 {
		t.Errorf("a sample makes %v allocations", n)
	}

	write(moved, "", "", "") // the files of a removed group yield nothing
	write(dir, "inactive_file 0\n", "9\n", "usage_usec 1\n")
	expect("in a new group", runtime.Stats{Memory: 9, CPUTotal: time.Microsecond})

	write(dir, "", "", "")
	must(os.RemoveAll(dir))
	if _, err := r.Stats(t.Context(), "web"); !errors.Is(err, runtime.ErrNotFound) {
		t.Fatalf("without a group: got %v", err)
	}
	for name, f := range group.sampled.Range {
		if err := f.(*os.File).Close(); !errors.Is(err, os.ErrClosed) {
			t.Errorf("%s was left open", name)
		}
	}
}
