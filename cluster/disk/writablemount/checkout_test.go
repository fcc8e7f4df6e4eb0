package writablemount

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func stat(t *testing.T, name string) fs.FileInfo {
	t.Helper()
	info, err := os.Lstat(name)
	check(t, err)
	return info
}

// otherOwner returns a user to whom the test may give files.
func otherOwner(uid int) Owner {
	if os.Getuid() != 0 {
		return Owner{os.Getuid(), os.Getgid()}
	}
	return Owner{uid, uid}
}

func TestEmptyFilesAreWritesAndCachesAreNot(t *testing.T) {
	n := newNode(t)
	dir := n.run("1", n.version(files{"app.py": "code"}))
	write(t, dir, files{"__pycache__/app.pyc": "bytes", "node_modules/.cache/x": "bytes", "install.lock": ""})
	if all := n.sweep(true); len(all) != 1 || !slices.Equal(all[0].Written, []string{"install.lock"}) {
		t.Errorf("reported %v", all)
	}
}

func TestACommitKeepsAttributesAndRemovesDirectories(t *testing.T) {
	for _, written := range []files{{}, {"db": "rows"}} {
		n, owner := newNode(t), otherOwner(33)
		dir := n.run("1", n.version(files{"acme": "{}", "uploads/a": "a", "m/1/up": "1", "m/2/up": "2"}))
		write(t, dir, written)
		write(t, dir, files{"m/2/__pycache__/up.pyc": "bytes"})
		check(t, os.Chmod(dir+"/acme", 0o600))
		check(t, os.Mkdir(dir+"/tmp", 0o700))
		check(t, os.Chown(dir+"/uploads", owner.UID, owner.GID))
		dir = n.create("2", n.version(files{"acme": "{ }", "uploads/b": "b", "m/1/up": "1"}))
		n.remove("1")
		n.start("2")
		if stat(t, dir+"/acme").Mode() != 0o600 || stat(t, dir+"/tmp").Mode().Perm() != 0o700 ||
			ownerOf(stat(t, dir+"/uploads")) != owner || ownerOf(stat(t, dir+"/uploads/b")) != owner {
			t.Errorf("with %v, an owner or mode was lost", written)
		}
		if _, err := os.Lstat(dir + "/m/2"); err == nil {
			t.Errorf("with %v, a removed directory stays", written)
		}
	}
}

func TestTheFirstCopyTakesAdoptedAttributes(t *testing.T) {
	n, owner := newNode(t), otherOwner(101)
	tree := filepath.Join(n.store.dirOf(n.key), volume.AdoptedDir)
	check(t, os.MkdirAll(tree+"/tmp", 0o700))
	check(t, os.Chown(tree+"/tmp", owner.UID, owner.GID))
	if info := stat(t, n.run("1", n.version(files{"a": "git"}))+"/tmp"); ownerOf(info) != owner || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory has %v and %v", ownerOf(info), info.Mode())
	}
}

func TestTheOwnerDoesNotDependOnTheOrderOfStarts(t *testing.T) {
	owners := map[string]Owner{"app": otherOwner(1000), "web": otherOwner(101)}
	for _, order := range [][]string{{"app", "web"}, {"web", "app"}} {
		n, writers := newNode(t), order
		acquire := func(service string) Owner {
			n.live[service] = n.version(files{"a": "git"})
			dir, err := n.store.Acquire(Request{
				Key: n.key, Task: service, Service: service, Version: n.live[service], Owner: owners[service],
				IsWriter: func(s string) bool { return slices.Contains(writers, s) },
			}, n.tasks(n.key))
			check(t, err)
			return ownerOf(stat(t, dir+"/a"))
		}
		acquire(order[0])
		if got := acquire(order[1]); got != owners["app"] {
			t.Errorf("%v: the owner is %v", order, got)
		}
		writers = []string{"web"}
		if got := acquire("web"); got != owners["web"] {
			t.Errorf("%v: a reader keeps the files: %v", order, got)
		}
	}
}

func TestWritesStayWhenThePathLeavesGit(t *testing.T) {
	n := newNode(t)
	v := n.version(files{"readme": "git", "db": "git"})
	write(t, n.run("1", v), files{"db": "rows", "log": "lines"})
	n.want(n.run("2", Version{}), files{"db": "rows", "log": "lines"})
	n.want(n.run("3", v), files{"readme": "git", "db": "rows", "log": "lines"})
}

func TestResetUndoesOnlyEdits(t *testing.T) {
	n := newNode(t)
	dir := n.run("1", n.version(files{"a": "git", "b": "git", "c": "git"}))
	write(t, dir, files{"a": "edited", "db": "rows"})
	check(t, os.Remove(dir+"/b"))
	if count, err := n.store.Reset(n.key, n.tasks(n.key)); count != 2 || err != nil {
		t.Errorf("reset %d files: %v", count, err)
	}
	kept := slices.Collect(maps.Values(read(n.store.dirOf(n.key) + "/" + resetDir)))
	if status := n.sweep(true); !slices.Equal(kept, []string{"edited"}) || status[0].Replaced != "" {
		t.Errorf("kept %q, with the status %+v", kept, status)
	}
	n.want(dir, files{"a": "git", "b": "git", "c": "git", "db": "rows"})
}

func TestARestoredCopyFollowsTheCommitOfItsNewStack(t *testing.T) {
	from, to := newNode(t), newNode(t)
	to.key.Stack, to.team = "staging", "blue"
	write(t, from.run("1", from.version(files{"a": "old"})), files{"db": "rows"})
	dir := to.store.dirOf(to.key)
	check(t, os.CopyFS(dir, os.DirFS(from.store.dirOf(from.key))))
	_, err := Claim(dir, to.key.Volume(""), to.team)
	check(t, err)
	to.want(to.run("2", to.version(files{"a": "new"})), files{"a": "new", "db": "rows"})
	plain, err := Claim(dir, state.Volume{Kind: manifest.MountData}, to.team)
	check(t, err)
	to.want(plain, files{"a": "new", "db": "rows"})
}

// The commit replaces all that was written, so the copy has no other write.
func TestUndoingACommitBringsBackWhatItCovered(t *testing.T) {
	for _, c := range []struct{ written, committed string }{{"db", "db"}, {"db/rows", "db"}, {"db", "db/junk"}} {
		for _, isRollback := range []bool{true, false} {
			n := newNode(t)
			first := n.version(files{"note": "git"})
			write(t, n.run("1", first), files{c.written: "rows"})
			n.remove("1")
			n.run("2", n.version(files{"note": "git", c.committed: "junk"}))
			n.remove("2")
			first.IsRollback = isRollback
			n.want(n.run("3", first), files{"note": "git", c.written: "rows"})
		}
	}
}

func TestAWrittenFileStaysWhenGitStopsTrackingIt(t *testing.T) {
	for _, isLate := range []bool{false, true} { // late: at shutdown, after the successor was created
		for _, written := range []files{{"db": "rows"}, {"db": "git", "db-wal": "rows"}} {
			n := newNode(t)
			old := n.run("1", n.version(files{"note": "git", "db": "git", "unwritten": "git"}))
			second := n.version(files{"note": "git"})
			if isLate {
				n.create("2", second)
			}
			write(t, old, written)
			next := n.create("2", second)
			n.remove("1")
			n.start("2")
			written["note"] = "git"
			n.want(next, written)
		}
	}
}
