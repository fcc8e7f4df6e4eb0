package git

import (
	"fmt"
	"path"
	"runtime"
	"sort"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"

	"github.com/gitopsd/gitopsd/sync/plain"
)

// mayFoldCase is set for a client on macOS or Windows, whose file system may take two names for one. Nodes run Linux.
const mayFoldCase = runtime.GOOS != "linux"

// entry is one file, directory or link of a commit.
type entry struct {
	Path   string
	Mode   string
	ID     string
	Size   int64  // of a file
	Target string // of a link
	LFS    bool   // a Git LFS pointer; known once the file was read
	Absent bool   // not written, for a reason that is among the problems

	// Object has replaced the pointer on disk. LFS is false then.
	Object lfsPointer
}

func (e *entry) isCheckedOutDir() bool { return e.Mode == modeDir && !e.Absent }

// listing is the recursive content of a tree, sorted by path, with the root as "".
type listing struct {
	Entries  []entry
	Problems []Problem
}

// find returns the entry at a clean relative path.
func (l *listing) find(p string) (*entry, bool) {
	i := sort.Search(len(l.Entries), func(i int) bool { return l.Entries[i].Path >= p })
	if i < len(l.Entries) && l.Entries[i].Path == p {
		return &l.Entries[i], true
	}
	return nil, false
}

func (l *listing) addProblem(p string, kind ProblemKind, text string) {
	l.Problems = append(l.Problems, Problem{Path: printable(p, 300), Kind: kind, Text: text})
}

// listTree lists and validates every entry of a tree, before anything is written. An error rejects the commit; a fault
// of one path becomes a Problem. Subtrees that are unchanged since prev are reused, so the cost depends on the size of
// the change.
func listTree(objects *objectStore, root plumbing.Hash, limits Limits, prev *listing) (*listing, error) {
	t := &treeLister{objects: objects, limits: limits, old: prev, out: &listing{}}
	t.out.Entries = make([]entry, 0, len(prev.Entries)+16)
	if err := t.listDir(root, "", 0); err != nil {
		return nil, err
	}
	sort.Slice(t.out.Entries, func(i, j int) bool { return t.out.Entries[i].Path < t.out.Entries[j].Path })
	t.out.resolveLinks()
	sort.SliceStable(t.out.Problems, func(i, j int) bool { return t.out.Problems[i].Path < t.out.Problems[j].Path })
	return t.out, nil
}

type treeLister struct {
	objects *objectStore
	limits  Limits
	old     *listing // may be nil
	out     *listing
	total   int64
}

// reuseSubtree copies an unchanged directory from the old listing, and reports whether it did. One that contains a
// problem is read again, to report it again. Links are always resolved again, because their targets may have changed.
func (t *treeLister) reuseSubtree(id plumbing.Hash, dir string) (bool, error) {
	if dir == "" {
		return false, nil
	}
	if old, ok := t.old.find(dir); !ok || !old.isCheckedOutDir() || old.ID != id.String() {
		return false, nil
	}
	shown := printable(dir, 250)
	for _, p := range t.old.Problems {
		if strings.HasPrefix(p.Path, shown) {
			return false, nil
		}
	}
	if err := t.add(entry{Path: dir, Mode: modeDir, ID: id.String()}); err != nil {
		return false, err
	}
	prefix := dir + "/"
	first := sort.Search(len(t.old.Entries), func(i int) bool { return t.old.Entries[i].Path >= prefix })
	for _, e := range t.old.Entries[first:] {
		if !strings.HasPrefix(e.Path, prefix) {
			break
		}
		if e.Path == dir+submoduleMark { // added again if the directory is still a submodule
			continue
		}
		if e.Mode != modeDir && e.Mode != modeLink {
			if err := t.addSize(e.Path, e.Size); err != nil {
				return false, err
			}
		}
		if err := t.add(e); err != nil {
			return false, err
		}
	}
	return true, nil
}

func (t *treeLister) listDir(id plumbing.Hash, dir string, depth int) error {
	if done, err := t.reuseSubtree(id, dir); done || err != nil {
		return err
	}
	if depth > t.limits.Depth {
		return fail(TooLarge,
			fmt.Sprintf("directory %q is more than %d levels deep", printable(dir, 200), t.limits.Depth),
			"flatten the repository")
	}
	raw, err := readObject(t.objects, plumbing.TreeObject, id, maxTree)
	if err != nil {
		return err
	}
	list, err := parseTree(raw)
	if err != nil {
		where := "the root directory"
		if dir != "" {
			where = fmt.Sprintf("directory %q", printable(dir, 200))
		}
		return fail(Corrupt, where+" "+err.Error(), hintFsck)
	}
	if err := t.add(entry{Path: dir, Mode: modeDir, ID: id.String()}); err != nil {
		return err
	}
	folded := map[string][]string{}
	for _, e := range list {
		key := foldName(e.name)
		folded[key] = append(folded[key], e.name)
	}
	for _, e := range list {
		full := path.Join(dir, e.name)
		if kind, why := classifyName(e.name); kind == nameUnsafe {
			full = strings.TrimPrefix(dir+"/"+e.name, "/") // path.Join would resolve ..
			return fail(Hostile,
				fmt.Sprintf("entry %q has a name that %s; Git does not create such entries", printable(full, 200), why),
				"find out who pushed this commit, and remove the entry from it")
		} else if kind == nameUnsupported {
			t.out.addProblem(full, ProblemName, "the name "+why+"; rename it")
			continue
		}
		if same := folded[foldName(e.name)]; len(same) > 1 && mayFoldCase {
			t.out.addProblem(full, ProblemCollision,
				fmt.Sprintf("the names %s differ only by case and may collide on this machine; rename one",
					quoteList(same)))
			if err := t.add(entry{Path: full, Mode: e.mode, ID: e.id.String(), Absent: true}); err != nil {
				return err
			}
			continue
		}
		if err := t.listEntry(e, full, depth); err != nil {
			return err
		}
	}
	return nil
}

func (t *treeLister) listEntry(e treeEntry, full string, depth int) error {
	switch e.mode {
	case modeDir:
		return t.listDir(e.id, full, depth+1)
	case modeSubmodule:
		return t.listSubmodule(e.id, full, depth)
	case modeLink:
		raw, err := readObject(t.objects, plumbing.BlobObject, e.id, 4096)
		if err != nil {
			return err
		}
		return t.add(entry{Path: full, Mode: modeLink, ID: e.id.String(), Target: string(raw)})
	case modeFile, modeFileOld, modeExec:
	default:
		return fail(Hostile, fmt.Sprintf("entry %q has the mode %s, which Git does not support",
			printable(full, 200), printable(e.mode, 10)), hintFsck)
	}
	mode := e.mode
	if mode == modeFileOld {
		mode = modeFile
	}
	size, err := t.fileSize(e.id, full)
	if err != nil {
		return err
	}
	out := entry{Path: full, Mode: mode, ID: e.id.String(), Size: size}
	if size > t.limits.File {
		out.Absent = true
		t.out.addProblem(full, ProblemTooLarge,
			fmt.Sprintf("the file is %s and the limit is %s; raise --max-file-size, or use a volume or an image",
				plain.Size(size), plain.Size(t.limits.File)))
	} else if err := t.addSize(full, size); err != nil {
		return err
	}
	return t.add(out)
}

// fileSize reads the object only if the file has changed.
func (t *treeLister) fileSize(id plumbing.Hash, full string) (int64, error) {
	if old, ok := t.old.find(full); ok && old.Size > 0 && old.ID == id.String() {
		return old.Size, nil
	}
	blob, err := t.objects.get(plumbing.BlobObject, id)
	if err != nil {
		return 0, objectError(id, err)
	}
	return blob.size, nil
}

// addSize adds the size of a file that will be written.
func (t *treeLister) addSize(p string, size int64) error {
	if t.total += size; t.total > t.limits.Tree {
		return fail(TooLarge, "the files of the commit are larger than "+plain.Size(t.limits.Tree)+" together",
			hintTooLarge)
	}
	return nil
}

func (t *treeLister) add(e entry) error {
	if len(t.out.Entries) >= t.limits.Entries {
		return fail(TooLarge, fmt.Sprintf("the commit has more than %d files and directories", t.limits.Entries),
			"move the deployed files to a separate repository")
	}
	if len(e.Path) > 4000 {
		return fail(TooLarge, "a path of the commit is longer than 4000 bytes", "shorten it")
	}
	t.out.Entries = append(t.out.Entries, e)
	return nil
}

func quoteList(names []string) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = fmt.Sprintf("%q", printable(n, 100))
	}
	return strings.Join(quoted, " and ")
}

// resolveLinks resolves each symbolic link within the listing, never on disk. A link is kept if it is relative and
// leads to a checked-out file or directory that is not one of the link's own ancestors.
func (l *listing) resolveLinks() {
	for i := range l.Entries {
		e := &l.Entries[i]
		if e.Mode != modeLink || e.Absent {
			continue
		}
		if _, why := l.follow(e.Path, e.Target); why != "" {
			e.Absent = true
			advice := "replace it with the file"
			if strings.HasSuffix(why, notInCommit) { // the file may have passwords
				advice = "correct it, unless Git ignores its target on purpose"
			}
			l.addProblem(e.Path, ProblemSymlink, fmt.Sprintf("the symbolic link to %q %s; %s", printable(e.Target, 200), why, advice))
		}
	}
	// A link to a rejected link is rejected too, because it resolves to the same target.
}

// notInCommit ends the result of follow for a dangling link.
const notInCommit = ", which is not in the commit"

// Results of follow for links that must not be passed to a container either.
const (
	notCheckedOut = ", which is not checked out"
	unsafeTarget  = "contains a control character or a backslash"
)

// UnresolvedLinks returns, by path, the targets of the links that the checkout lacks because they lead to nothing in the
// commit. Inside a container, they may resolve.
func (c *Checkout) UnresolvedLinks() map[string]string {
	links := map[string]string{}
	for i := 0; c.list != nil && i < len(c.list.Entries); i++ {
		if e := &c.list.Entries[i]; e.Mode == modeLink && e.Absent && e.Target != "" {
			if _, why := c.list.follow(e.Path, e.Target); why != unsafeTarget && !strings.HasSuffix(why, notCheckedOut) {
				links[e.Path] = e.Target
			}
		}
	}
	return links
}

// follow returns where the link at p to target leads, or why it cannot be kept.
func (l *listing) follow(p, target string) (end, why string) {
	switch {
	case target == "":
		return "", "is empty"
	case strings.HasPrefix(target, "/"):
		return "", "is absolute"
	case strings.Contains(target, `\`), strings.ContainsFunc(target, isASCIIControl):
		return "", unsafeTarget
	}
	var at []string // the components of the current path, without links
	if d := path.Dir(p); d != "." {
		at = strings.Split(d, "/")
	}
	todo := strings.Split(target, "/")
	for hops := 0; len(todo) > 0; {
		part := todo[0]
		todo = todo[1:]
		switch part {
		case "", ".":
			continue
		case "..":
			if len(at) == 0 {
				return "", "points outside the repository"
			}
			at = at[:len(at)-1]
			continue
		}
		at = append(at[:len(at):len(at)], part)
		here := strings.Join(at, "/")
		e, ok := l.find(here)
		switch {
		case !ok:
			return "", "leads to " + fmt.Sprintf("%q", printable(here, 200)) + notInCommit
		case e.Absent && (e.Mode != modeLink || e.Target == ""):
			return "", "leads to " + fmt.Sprintf("%q", printable(here, 200)) + notCheckedOut
		case e.Mode == modeLink:
			if hops++; hops > 40 {
				return "", "forms a loop"
			}
			if strings.HasPrefix(e.Target, "/") {
				return "", "leads through " + fmt.Sprintf("%q", printable(here, 200)) + " out of the repository"
			}
			at = at[:len(at)-1]
			todo = append(strings.Split(e.Target, "/"), todo...)
		case e.Mode != modeDir && len(todo) > 0:
			return "", "continues below " + fmt.Sprintf("%q", printable(here, 200)) + ", which is a file"
		}
	}
	end = strings.Join(at, "/")
	isAncestor := end == "" || isWithin(p, end)
	if e, ok := l.find(end); !ok || e.Mode == modeDir && isAncestor {
		return "", "leads to a directory that contains the link itself, which forms a loop"
	}
	return end, ""
}
