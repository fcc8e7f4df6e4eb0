package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stuck makes a file of a repository one that a machine has and never gives: opening it waits for ever, as it does on a machine that is paused.
// The function that it gives has all who wait go on.
func (m *machine) stuck(digest string) func() {
	m.w.t.Helper()
	path := filepath.Join(m.dir, "blobs", "blobs", strings.TrimPrefix(digest, "sha256:"))
	if err := unix.Unlink(path); err != nil {
		m.w.t.Fatal(err)
	}
	if err := unix.Mkfifo(path, 0o600); err != nil {
		m.w.t.Fatal(err)
	}
	return func() {
		if fd, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK, 0); err == nil {
			_ = unix.Close(fd)
		}
	}
}

// A node that takes questions for files and never answers keeps nobody from getting them from another one: it is waited for once, not for each file.
func TestNodeThatSaysNothing(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	b := a.join("b", state.RoleServer)
	far := a.join("far", state.RoleWorker)
	defer end(a, b, far)
	var digests []string
	for i := range 30 {
		for _, m := range []*machine{a, b} {
			digest, err := m.cfg.Blobs.Put(strings.NewReader(fmt.Sprint("file ", i)))
			if err != nil {
				t.Fatal(err)
			}
			if m == a {
				defer a.stuck(digest)()
				digests = append(digests, digest)
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if err := far.files.Keep(ctx, digests); err != nil {
		t.Errorf("the files did not come from the other server: %v", err)
	}
	if missing := far.cfg.Blobs.Missing(digests); len(missing) > 0 {
		t.Errorf("%d of %d files are missing", len(missing), len(digests))
	}
}

// The files of kept releases come to every server by themselves, and to a worker when a task needs them.
func TestFilesComeToWhoLacksThem(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		put := func(text string) string {
			t.Helper()
			digest, err := a.cfg.Blobs.Put(strings.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			return digest
		}
		file, inside := put("worker_processes 1;"), put("<h1>hello</h1>")
		dir := put(string(manifest.Canonical([]manifest.ListingEntry{{Path: "www/index.html", Digest: inside}})))
		spec := state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "web:1", Mounts: []manifest.Mount{
			{Kind: manifest.MountContent, Target: "/etc/nginx.conf", Digest: file}, {Kind: manifest.MountContent, Target: "/srv", Digest: dir, Dir: true},
		}}}}}
		if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{{state.Put("spec-1", 0, spec)}}}); err != nil {
			t.Fatal(err)
		}
		b := a.join("b", state.RoleServer)
		c := a.join("c", state.RoleWorker)
		b.until("the server has all files", func(*state.View) bool { return len(b.cfg.Blobs.Missing([]string{file, dir, inside})) == 0 })
		if n := len(c.cfg.Blobs.Missing([]string{file, dir, inside})); n != 3 {
			t.Errorf("the worker has %d files that no task of it mounts", 3-n)
		}
		path, err := c.files.Materialise(t.Context(), dir, true, false)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(path, "www/index.html")); err != nil || string(got) != "<h1>hello</h1>" {
			t.Errorf("the worker's file: %q, %v", got, err)
		}
		if _, err := c.files.Materialise(t.Context(), blob.Digest([]byte("nobody has it")), false, false); err == nil || !strings.Contains(err.Error(), "fetch repository file") {
			t.Errorf("a file that nobody has: %v", err)
		}
		// A file that is lost on the leader comes from the other server.
		if err := os.RemoveAll(filepath.Join(a.dir, "blobs")); err != nil {
			t.Fatal(err)
		}
		if _, err := c.files.Materialise(t.Context(), file, false, false); err != nil {
			t.Errorf("the leader lacks the file, the other server has it: %v", err)
		}
	})
}

// An image that one node has comes to another one, and the nodes that have different ones by one name are of one mind.
func TestImagesComeFromWhoHasThem(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b, c := a.join("b", state.RoleServer), a.join("c", state.RoleWorker)
		of := func(name string) string { return blob.Digest([]byte(name)) }
		if _, err := c.Node.images.Resolve(t.Context(), "web:1", ""); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("nobody has it: %v", err)
		}
		if _, err := c.Node.images.Fetch(t.Context(), "web:1", of("w"), ""); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("nobody has it: %v", err)
		}
		for _, m := range []*machine{a, b} {
			m.images.mu.Lock()
			m.images.here["web:1"], m.images.here["own:1"] = of("w"), of(m.name)
			m.images.mu.Unlock()
		}
		if digest, err := c.Node.images.Resolve(t.Context(), "web:1", ""); err != nil || digest != of("w") {
			t.Errorf("web:1 is %q, %v", digest, err)
		}
		first := map[bool]string{true: of("a"), false: of("b")}[a.id() < b.id()]
		if digest, err := c.Node.images.Resolve(t.Context(), "own:1", ""); err != nil || digest != first {
			t.Errorf("own:1 is %q, %v, want %s", digest, err, first)
		}
		for _, digest := range []string{of("a"), of("b")} { // whoever has it
			if img, err := c.Node.images.Fetch(t.Context(), "own:1", digest, ""); err != nil || img.Digest != digest {
				t.Errorf("took %+v, %v", img, err)
			}
		}
		if !slices.Equal(c.images.taken, []string{of("a"), of("b")}) {
			t.Errorf("took %v", c.images.taken)
		}
	})
}

// What a revision mounts is on a majority of the servers before the log names it, and stays there for as long as the revision waits for a person's word.
func TestFilesComeBeforeTheRevision(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.three()
	w.hub.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1", file: "worker_processes 1;"})
	a.do(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "fleet", URL: "/srv/fleet"}})
	a.until("the revision waits", func(v *state.View) bool {
		e, _ := v.Sources.Get("fleet")
		return len(e.Value.Waiting) == 1 && e.Value.Accepted.Commit == ""
	})
	want := []string{blob.Digest([]byte("worker_processes 1;"))}
	have := func() (n int) {
		for _, m := range []*machine{a, b, c} {
			n += 1 - len(m.cfg.Blobs.Missing(want))
		}
		return n
	}
	if n := have(); n < 2 {
		t.Errorf("%d of 3 servers have the file of a revision that is in the log", n)
	}
	wait.Until(t, soon, "all servers to drop the file", func() bool { // the last one may get its copy after a majority has one
		for _, m := range []*machine{a, b, c} {
			if _, err := m.cfg.Blobs.GC(nil, 0); err != nil {
				t.Fatal(err)
			}
		}
		return have() == 0
	})
	leads := a
	var l *leader
	for _, m := range []*machine{a, b, c} {
		if m.runInLeaderLoop(t.Context(), func(is *leader) error { l = is; return nil }) == nil {
			leads = m
			break
		}
	}
	if err := l.admission.RetainPendingFiles(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := have(); n < 2 {
		t.Errorf("%d of 3 servers have the file of a revision that waits", n)
	}
	for _, m := range []*machine{a, b, c} {
		if m != leads {
			m.stop()
		}
	}
	if err := l.files.Replicate(t.Context(), want); err == nil || !strings.Contains(err.Error(), "on a majority of the 3 servers") {
		t.Errorf("both other servers are gone: %v", err)
	}
}

// One file that nobody has keeps no other one from a server.
func TestFileThatNobodyHas(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		there, err := a.cfg.Blobs.Put(strings.NewReader("here"))
		if err != nil {
			t.Fatal(err)
		}
		spec := state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "web:1", Mounts: []manifest.Mount{
			{Kind: manifest.MountContent, Target: "/a", Digest: there}, {Kind: manifest.MountContent, Target: "/b", Digest: "sha256:" + strings.Repeat("0", 64)},
		}}}}}
		if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{{state.Put("spec-1", 0, spec)}}}); err != nil {
			t.Fatal(err)
		}
		b := a.join("b", state.RoleServer)
		b.until("the server has the other file", func(*state.View) bool { return b.cfg.Blobs.Has(there) })
	})
}
