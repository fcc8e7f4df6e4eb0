package treepatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

func must(t rapid.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

var epoch = time.Unix(1e9, 0)

// mutate changes a tree at random. It keeps the time of some files, as `cp -p` does.
func mutate(t *rapid.T, root string) {
	name := rapid.StringMatching(`[abk](/[abk]){0,2}`)
	for range rapid.IntRange(0, 12).Draw(t, "steps") {
		at := filepath.Join(root, name.Draw(t, "name"))
		other := filepath.Join(root, name.Draw(t, "other"))
		isDirect := func(path string) bool {
			real, err := filepath.EvalSymlinks(filepath.Dir(path))
			info, _ := os.Lstat(path)
			return err == nil && real == filepath.Dir(path) && (info == nil || info.Mode().Type() != fs.ModeSymlink)
		}
		step := rapid.IntRange(0, 7).Draw(t, "step")
		if !isDirect(at) || !isDirect(other) {
			continue
		}
		switch step { // a step that does not apply fails
		case 0, 1:
			_ = os.Mkdir(at, 0o755)
		case 2, 3:
			_ = os.WriteFile(at, []byte(rapid.StringMatching(`[xy]{0,2}`).Draw(t, "content")), 0o644)
			_ = os.Chtimes(at, epoch, epoch)
		case 4:
			_ = os.RemoveAll(at)
		case 5:
			_ = os.RemoveAll(at)
			_ = os.Symlink(filepath.Join(root, "../outside"), at)
		case 6:
			_ = os.Link(other, at)
		case 7:
			_ = os.Chmod(at, 0o711)
		}
	}
}

func isKept(name string) bool { return name == "k" }

// describe returns the state and the inode of each path, apart from the skipped one.
func describe(t rapid.TB, root string) (states map[string]string, inodes map[string]uint64) {
	states = map[string]string{}
	inodes = map[string]uint64{}
	must(t, filepath.WalkDir(root, func(at string, e fs.DirEntry, err error) error {
		name, _ := filepath.Rel(root, at)
		if err != nil || isKept(name) || strings.HasPrefix(name, "k/") {
			return err
		}
		info, err := e.Info()
		states[name] = info.Mode().String()
		if info.Mode().IsRegular() {
			content, _ := os.ReadFile(at)
			states[name] += fmt.Sprint(" ", string(content), " ", info.ModTime().UnixNano())
		}
		inodes[name] = info.Sys().(*syscall.Stat_t).Ino
		return err
	}))
	return states, inodes
}

func expectState(t rapid.TB, root string, want map[string]string) {
	t.Helper()
	if got, _ := describe(t, root); !maps.Equal(got, want) {
		t.Fatalf("%s is\n%v, want\n%v", filepath.Base(root), got, want)
	}
}

// interrupt applies a patch until it has done a random amount of work.
func interrupt(t *rapid.T, p Patch, paths []string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	left := rapid.IntRange(0, 4*len(paths)).Draw(t, "work")
	p.Progress = func(int64) {
		if left--; left < 0 {
			cancel()
		}
	}
	_ = p.Apply(ctx, paths)
}

func TestPatchIsExactMinimalAndReversibleFromAnyPoint(t *testing.T) {
	base := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp(base, "")
		must(t, err)
		live, source, saved := dir+"/live", dir+"/source", dir+"/saved"
		must(t, os.Mkdir(live, 0o755), os.Mkdir(dir+"/outside", 0o755), os.WriteFile(dir+"/outside/a", []byte("o"), 0o644))
		mutate(t, live)
		must(t, new(filetree.Mirror).Update(t.Context(), live, source, filetree.Pass{}))
		mutate(t, live)
		want, _ := describe(t, source)
		before, inodes := describe(t, live)
		outside, _ := describe(t, dir+"/outside")
		kept, keptErr := os.Lstat(live + "/k")

		p := Patch{Source: source, Live: live, Skip: isKept, ConsumesSource: rapid.Bool().Draw(t, "consumes")}
		diff, err := p.Compare(t.Context(), Diff{})
		must(t, err, p.Save(t.Context(), diff.Paths, saved))
		interrupt(t, p, diff.Paths)
		if rapid.Bool().Draw(t, "finishes") {
			must(t, p.Apply(t.Context(), diff.Paths))
			expectState(t, live, want)
			_, now := describe(t, live)
			for name, state := range want {
				isDir := state[0] == 'd' && strings.HasPrefix(before[name], "d")
				if isUnchanged := state == before[name] && state[0] == '-'; (isDir || isUnchanged) && now[name] != inodes[name] {
					t.Fatalf("%s has lost its inode", name)
				}
			}
		}
		revert := Patch{Source: saved, Live: live, Skip: isKept}
		interrupt(t, revert, diff.Paths)
		must(t, revert.Apply(t.Context(), diff.Paths))
		expectState(t, live, before)
		expectState(t, saved, before)
		expectState(t, source, want)
		expectState(t, dir+"/outside", outside)
		if now, err := os.Lstat(live + "/k"); (err == nil) != (keptErr == nil) || err == nil && !os.SameFile(now, kept) {
			t.Fatal("the skipped path has changed")
		}
	})
}

// newPatch returns a patch whose trees both have some files.
func newPatch(t *testing.T, names ...string) *Patch {
	p := &Patch{Source: t.TempDir() + "/source", Live: t.TempDir(), Skip: isKept}
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(p.Live, name), []byte("old"), 0o644))
	}
	must(t, new(filetree.Mirror).Update(t.Context(), p.Live, p.Source, filetree.Pass{}))
	return p
}

func TestOtherNamesAndLaterFilesKeepTheirContent(t *testing.T) {
	p := newPatch(t, "linked", "plain")
	download := t.TempDir() + "/download"
	must(t, os.Link(p.Live+"/linked", download), os.WriteFile(download, []byte("new"), 0), os.Mkdir(p.Live+"/added", 0o755),
		os.WriteFile(p.Live+"/plain", []byte("new"), 0))
	reader, err := os.Open(p.Live + "/plain")
	must(t, err)
	defer reader.Close()
	diff, err := p.Compare(t.Context(), Diff{})
	must(t, err, os.WriteFile(p.Live+"/added/scan", []byte("scan"), 0o644), p.Apply(t.Context(), diff.Paths))
	for name, want := range map[string]string{download: "new", p.Live + "/linked": "old", p.Live + "/added/scan": "scan"} {
		if got, _ := os.ReadFile(name); string(got) != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
	if got, _ := io.ReadAll(reader); string(got) != "old" {
		t.Errorf("an open descriptor reads %q", got)
	}
}

func TestDeletedNameIsLinkedAgain(t *testing.T) {
	p := newPatch(t, "a")
	must(t, os.Link(p.Source+"/a", p.Source+"/b"))
	diff, err := p.Compare(t.Context(), Diff{})
	must(t, err, p.Apply(t.Context(), diff.Paths))
	a, _ := os.Stat(p.Live + "/a")
	if b, err := os.Stat(p.Live + "/b"); err != nil || !os.SameFile(a, b) {
		t.Errorf("b is no link to a: %v", err)
	}
}

func TestSecondComparisonKeepsWhatTheFirstFound(t *testing.T) {
	p := newPatch(t, "a", "b")
	info, _ := os.Stat(p.Live + "/a")
	must(t, os.WriteFile(p.Live+"/a", []byte("new"), 0), os.Chtimes(p.Live+"/a", epoch, info.ModTime()))
	first, err := p.Compare(t.Context(), Diff{})
	first.Settled = time.Now().Add(time.Hour)
	second, secondErr := p.Compare(t.Context(), first)
	if must(t, err, secondErr); !slices.Equal(second.Paths, []string{"a"}) {
		t.Errorf("got %q", second.Paths)
	}
}

func TestCheckClosedFindsAnotherProcess(t *testing.T) {
	p := newPatch(t, "open", "closed")
	f, err := os.Open(p.Live + "/open")
	must(t, err)
	defer f.Close()
	// Only this process keeps one open. An agent that watches the file system gets each new file from fanotify for a moment.
	wait.For(t, time.Minute, func() error { return p.CheckClosed([]string{"open", "closed"}) })
	reader := exec.CommandContext(t.Context(), "sleep", "60")
	reader.Stdin = f
	must(t, reader.Start())
	t.Cleanup(func() { _ = reader.Wait() })
	must(t, p.CheckClosed([]string{".", "closed", "missing"}))
	if err := p.CheckClosed([]string{"closed", "open"}); err == nil || !strings.Contains(err.Error(), `("sleep") has it open`) {
		t.Errorf("got %v", err)
	}
}
