package writablemount

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// files maps paths to content. "->TARGET" is a symbolic link.
type files map[string]string

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, dir string, all files) {
	t.Helper()
	for name, text := range all {
		file := filepath.Join(dir, name)
		check(t, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, isLink := strings.CutPrefix(text, "->"); isLink {
			check(t, os.RemoveAll(file))
			check(t, os.Symlink(target, file))
		} else {
			check(t, os.WriteFile(file, []byte(text), 0o644))
		}
	}
}

func read(dir string) files {
	out := files{}
	_ = filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		if target, linkErr := os.Readlink(file); linkErr == nil {
			out[strings.TrimPrefix(file, dir+"/")] = "->" + target
		} else if err == nil && d.Type().IsRegular() {
			data, _ := os.ReadFile(file)
			out[strings.TrimPrefix(file, dir+"/")] = string(data)
		}
		return nil
	})
	return out
}

// node runs tasks against a store. Later tasks have names that sort later.
type node struct {
	t     *testing.T
	store *Store
	key   Key
	live  map[string]Version
	team  string
}

func newNode(t *testing.T) *node {
	return &node{t, &Store{Dir: t.TempDir()}, Key{"shop", "config", true}, map[string]Version{}, "red"}
}

func (n *node) version(all files) Version {
	dir := n.t.TempDir()
	write(n.t, dir, all)
	if !n.key.IsDir {
		dir = filepath.Join(dir, "file")
	}
	return Version{Digest: manifest.Hash(all), Fetch: func() (string, error) { return dir, nil }}
}

func (n *node) tasks(Key) Tasks {
	return Tasks{
		IsLive: func(task string) bool { _, ok := n.live[task]; return ok },
		Newest: func(tasks []string) (Version, bool) {
			if len(tasks) == 0 {
				return Version{}, false
			}
			return n.live[slices.Max(tasks)], true
		},
	}
}

func (n *node) create(task string, v Version) string {
	n.t.Helper()
	n.live[task] = v
	path, err := n.store.Acquire(Request{
		Key: n.key, Task: task, Team: n.team,
		Version: v, Owner: Owner{os.Getuid(), os.Getgid()}, IsPeer: func(string) bool { return true },
	}, n.tasks(n.key))
	check(n.t, err)
	return path
}

func (n *node) start(task string) {
	n.t.Helper()
	check(n.t, n.store.Settle(n.key, task, n.tasks(n.key)))
}

func (n *node) run(task string, v Version) string {
	n.t.Helper()
	defer n.start(task)
	return n.create(task, v)
}

func (n *node) remove(task string) { n.t.Helper(); delete(n.live, task); n.start("") }

func (n *node) sweep(isMounted bool) []Status {
	all, err := n.store.Sweep(10, n.tasks, func(Key) Use { return Use{HasStack: isMounted, IsNeeded: isMounted} })
	check(n.t, err)
	return slices.DeleteFunc(all, func(s Status) bool { return len(s.Written) == 0 && s.Replaced == "" })
}

func (n *node) want(dir string, want files) {
	n.t.Helper()
	if got := read(dir); !maps.Equal(got, want) {
		n.t.Errorf("files are %q, want %q", got, want)
	}
}

func (n *node) replaced() []string {
	return slices.Sorted(maps.Values(read(filepath.Join(n.store.dirOf(n.key), replacedDir))))
}

func TestTasksThatOnlyReadKeepTheirVersion(t *testing.T) {
	n := newNode(t)
	first := n.version(files{"a": "one"})
	first.MountPoints = []string{"mount-point"}
	old := n.run("1", first)
	write(t, old, files{"mount-point": ""})
	next := n.run("2", n.version(files{"a": "two"}))
	n.want(old, files{"a": "one", "mount-point": ""})
	n.remove("1")
	n.want(next, files{"a": "two", "mount-point": ""})
	if all := n.sweep(true); len(all) > 0 {
		t.Errorf("reported %v", all)
	}
	n.remove("2")
	n.sweep(false)
	n.want(n.store.Dir, files{})
}

func TestACommitWinsAndARollbackBringsTheWriteBack(t *testing.T) {
	for _, isLate := range []bool{false, true} { // late: at shutdown, after the successor was created
		n := newNode(t)
		first := n.version(files{"same": "git", "both": "git", "gone": "git", "dropped": "git"})
		second := n.version(files{"same": "git", "both": "commit", "gone": "git", "added": "commit"})
		old := n.run("1", first)
		if isLate {
			n.create("2", second)
		}
		write(t, old, files{"same": "own", "both": "own both", "added": "own added", "data/deep/db": "rows", "link": "->/etc"})
		check(t, os.Remove(filepath.Join(old, "gone")))
		next := n.create("2", second)
		n.remove("1")
		n.start("2")
		n.want(next, files{"same": "own", "both": "commit", "added": "commit", "data/deep/db": "rows", "link": "->/etc"})
		if got := n.replaced(); !slices.Equal(got, []string{"own added", "own both"}) {
			t.Errorf("set aside: %q", got)
		}
		first.IsRollback = true
		n.remove("2")
		n.want(n.run("3", first), files{
			"same": "own", "both": "own both", "added": "own added", "dropped": "git", "data/deep/db": "rows", "link": "->/etc",
		})
		n.remove("3")
		if all := n.sweep(false); len(all) != 1 || all[0].Replaced != "" || len(all[0].Written) != 6 {
			t.Errorf("after the stack's removal: %+v", all)
		}
	}
}

func TestADatabaseStaysTogetherWithItsJournals(t *testing.T) {
	for _, isLate := range []bool{false, true} {
		for _, written := range []files{{"db": "checkpointed", "db-wal": "rows", "db-shm": ""}, {"db": "git", "db-wal": "rows"}} {
			n := newNode(t)
			first, second := n.version(files{"db": "git"}), n.version(files{"db": "commit"})
			old := n.run("1", first)
			if isLate {
				n.create("2", second)
			}
			write(t, old, written)
			next := n.create("2", second)
			n.remove("1")
			n.start("2")
			n.want(next, files{"db": "commit"})
			write(t, next, files{"db-wal": "of the new version"})
			n.remove("2")
			first.IsRollback = true
			n.want(n.run("3", first), written)
		}
	}
}

func TestReplicasShareACopyAgainAfterAnAbortedCanary(t *testing.T) {
	n := newNode(t)
	stable := n.version(files{"a": "one"})
	dir := n.run("1", stable)
	write(t, n.run("2", n.version(files{"a": "two"})), files{"canary": "written"})
	write(t, dir, files{"stable": "written"})
	next := n.create("3", stable)
	n.remove("2")
	n.start("3")
	for _, path := range []string{dir, next} {
		n.want(path, files{"a": "one", "canary": "written", "stable": "written"})
	}
}

func TestAnotherTeamGetsNoFilesOfARemovedStack(t *testing.T) {
	n := newNode(t)
	v := n.version(files{"a": "git"})
	write(t, n.run("1", v), files{"token": "private"})
	n.remove("1")
	n.team = "blue"
	n.want(n.run("2", v), files{"a": "git"})
	if !slices.Contains(n.replaced(), "private") {
		t.Errorf("set aside: %q", n.replaced())
	}
}

func TestAMountedFileKeepsItsInode(t *testing.T) {
	n := newNode(t)
	n.key.IsDir = false
	path := n.run("1", n.version(files{"file": "one"}))
	mounted, err := os.OpenFile(path, os.O_RDWR, 0)
	check(t, err)
	defer mounted.Close()
	_, err = mounted.WriteString("written")
	check(t, err)
	n.run("2", n.version(files{"file": "two"}))
	seen := make([]byte, 10)
	if size, _ := mounted.ReadAt(seen, 0); string(seen[:size]) != "two" || !slices.Equal(n.replaced(), []string{"written"}) {
		t.Errorf("the container sees %q; set aside: %q", seen[:size], n.replaced())
	}
}

func TestLinksAndPipesOfAContainerAreNotFollowed(t *testing.T) {
	n, outside := newNode(t), t.TempDir()
	write(t, outside, files{"a": "host"})
	dir := n.run("1", n.version(files{"sub/a": "one", "b": "one", "c": "one"}))
	write(t, dir, files{"sub": "->" + outside, "b": "->" + outside + "/a"})
	check(t, os.Remove(filepath.Join(dir, "c")))
	check(t, syscall.Mkfifo(filepath.Join(dir, "c"), 0o600))
	next := files{"sub/a": "two", "b": "two", "c": "two"}
	n.want(n.run("2", n.version(next)), next)
	n.want(outside, files{"a": "host"})
}

// Tasks of random versions overlap and write. What was written last to a path must be in the current copy or set aside.
func TestNoWriteIsLost(t *testing.T) {
	names := []string{"a", "b", "d/a", "d/b", "e", "e/a"}
	for seed := range uint64(40) {
		random, n := rand.New(rand.NewPCG(seed, 0)), newNode(t)
		paths, written := map[string]string{}, map[string]bool{}
		for step := range 12 {
			live := slices.Sorted(maps.Keys(n.live))
			switch choice := random.IntN(4); {
			case choice == 0 || len(live) == 0:
				committed, task := files{}, fmt.Sprintf("%02d", step)
				for _, name := range slices.Delete(slices.Clone(names), 4+step%2, 5+step%2) {
					if variant := random.IntN(3); variant > 0 {
						committed[name] = fmt.Sprint("git", variant)
					}
				}
				paths[task] = n.run(task, n.version(committed))
			case choice == 1:
				n.remove(live[random.IntN(len(live))])
			default:
				file := filepath.Join(paths[live[random.IntN(len(live))]], names[random.IntN(len(names))])
				before, _ := os.ReadFile(file)
				text := fmt.Sprint("written in step ", step)
				if os.MkdirAll(filepath.Dir(file), 0o755) == nil && os.WriteFile(file, []byte(text), 0o644) == nil {
					delete(written, string(before))
					written[text] = true
				}
			}
		}
		for task := range n.live {
			n.remove(task)
		}
		n.sweep(false)
		for _, text := range read(n.store.Dir) {
			delete(written, text)
		}
		if len(written) > 0 {
			t.Errorf("seed %d lost %v", seed, written)
		}
	}
}
