package git

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"

	"github.com/gitopsd/gitopsd/sync/plain"
)

// localRemote reads a repository on this machine. A less privileged user may own it, so nothing outside its directory
// is read: paths are resolved inside an os.Root, and alternates are rejected. Its configuration is not applied, and its
// hooks never run.
type localRemote struct {
	root   *os.Root // the directory with HEAD, refs and objects
	limits Limits
}

// gitDir finds the directory that holds HEAD, refs and objects for the repository at dir.
func gitDir(dir string) (string, error) {
	notFound := func(text string) (string, error) {
		return "", fail(RepositoryNotFound, text, "use the directory that contains .git, or a bare repository")
	}
	st, err := os.Stat(dir)
	if err != nil || !st.IsDir() {
		return notFound("there is no directory " + printable(dir, 200))
	}
	dot := filepath.Join(dir, ".git")
	switch st, err := os.Lstat(dot); {
	case err == nil && st.IsDir():
		dir = dot
	case err == nil && st.Mode()&fs.ModeSymlink != 0:
		return notFound(printable(dot, 200) + " is a symbolic link")
	case err == nil:
		return notFound(printable(dir, 200) +
			" is a linked work tree or a submodule, whose objects are stored elsewhere")
	}
	for _, name := range []string{"HEAD", "objects"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return notFound(printable(dir, 200) + " is not a Git repository")
		}
	}
	return dir, nil
}

func openLocal(l location, limits Limits) (*localRemote, error) {
	dir, err := gitDir(l.path)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fail(RepositoryNotFound, "cannot open the repository: "+err.Error(), "")
	}
	r := &localRemote{root: root, limits: limits}
	if err := r.checkFormat(); err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

// checkFormat rejects repository formats that this package cannot read.
func (r *localRemote) checkFormat() error {
	for _, name := range []string{"objects/info/alternates", "objects/info/http-alternates"} {
		if _, err := r.root.Lstat(name); err == nil {
			return fail(InvalidSource, "the repository borrows objects from another one ("+name+
				"), which gitopsd does not support",
				"run git repack -a -d in it, then remove "+name)
		}
	}
	if _, err := r.root.Lstat("reftable"); err == nil {
		return fail(InvalidSource, "the repository keeps its refs as a reftable, which gitopsd does not support",
			"run git refs migrate --ref-format=files in it")
	}
	if conf, err := r.readFile("config", 1<<20); err == nil {
		for _, line := range strings.Split(strings.ToLower(string(conf)), "\n") {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			if strings.TrimSpace(key) == "objectformat" && strings.TrimSpace(value) != "sha1" {
				return errSHA256
			}
		}
	}
	return nil
}

func (r *localRemote) close() {
	_ = r.root.Close()
}

// readFile reads a regular file of at most max bytes.
func (r *localRemote) readFile(name string, max int64) ([]byte, error) {
	f, err := openRegular(r.root, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() || st.Size() > max {
		return nil, fail(Corrupt, printable(name, 100)+" is not a file of at most "+plain.Size(max), hintFsck)
	}
	return io.ReadAll(io.LimitReader(f, max))
}

// refs reads the loose refs, which take precedence, and then packed-refs. In that order, `git gc` cannot make it find an
// old value. It peels annotated tags.
func (r *localRemote) refs(ctx context.Context) (*advertisement, error) {
	a := &advertisement{refs: map[string]string{}, peeled: map[string]string{}}
	err := fs.WalkDir(r.root.FS(), "refs", func(name string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil // deleted meanwhile
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case len(a.refs) > maxRefs:
			return errTooManyRefs
		case !d.Type().IsRegular() || badRefName(name) != "":
			return nil
		}
		text, err := r.readFile(name, 4096)
		if err != nil {
			return nil // deleted meanwhile, or not a ref
		}
		if id := strings.TrimSpace(string(text)); isHexID(id) {
			a.refs[name] = id
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, localError(err)
	}
	packed, err := r.readFile("packed-refs", maxAdvertisement)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, localError(err)
	}
	last := ""
	for sc := bufio.NewScanner(bytes.NewReader(packed)); sc.Scan(); {
		line := strings.TrimSpace(sc.Text())
		if id, ok := strings.CutPrefix(line, "^"); ok && isHexID(id) && last != "" {
			a.peeled[last] = id
			continue
		}
		id, name, ok := strings.Cut(line, " ")
		last = ""
		if ok && isHexID(id) && isValidRef(name) && a.refs[name] == "" {
			a.refs[name] = id
			last = name
		}
	}
	head, err := r.readFile("HEAD", 4096)
	if err != nil {
		return nil, localError(err)
	}
	if target, ok := strings.CutPrefix(strings.TrimSpace(string(head)), "ref: "); ok {
		a.head = strings.TrimSpace(target)
	} else if id := strings.TrimSpace(string(head)); isHexID(id) && len(a.refs) > 0 {
		a.refs["HEAD"] = id
	}
	objects := openObjects(ctx, r.root.Name(), "", r.limits.Object)
	defer objects.close()
	for name, id := range a.refs {
		if strings.HasPrefix(name, "refs/tags/") && a.peeled[name] == "" {
			if _, end, err := peel(objects, plumbing.NewHash(id)); err == nil && end.String() != id {
				a.peeled[name] = end.String()
			}
		}
	}
	return a, nil
}

// fetch writes the missing objects as a pack, so that they pass the same checks as those from a server: each ID is
// computed again from the content.
func (r *localRemote) fetch(ctx context.Context, req fetchRequest, sink func(io.Reader) error) ([]string, error) {
	objects := openObjects(ctx, r.root.Name(), req.tmp, r.limits.Object)
	defer objects.close()
	w := &localWalk{ctx: ctx, objects: objects, has: req.has, seen: map[plumbing.Hash]bool{}}
	tags, tip, err := peel(w.objects, plumbing.NewHash(req.want))
	if err != nil {
		return nil, err
	}
	w.ids = append(w.ids, tags...)
	shallow, err := w.walkCommits(tip, req.depth)
	if err != nil {
		return nil, err
	}
	pr, pw := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		pw.CloseWithError(writePack(pw, w.objects, w.ids, r.limits.Object))
	}()
	err = sink(limitedPack(ctx, pr, r.limits.Pack))
	pr.Close() // the writer's next write fails, if it is not done yet
	<-done
	return shallow, err
}

// peel follows annotated tags to their final target, and lists the tag objects on the way.
func peel(objects *objectStore, id plumbing.Hash) (tags []plumbing.Hash, end plumbing.Hash, err error) {
	for range 5 {
		o, err := objects.get(plumbing.AnyObject, id)
		if err != nil {
			return nil, id, objectError(id, err)
		}
		if o.kind != plumbing.TagObject {
			return tags, id, nil
		}
		t, err := readTag(objects, id)
		if err != nil {
			return nil, id, err
		}
		tags = append(tags, id)
		id = t.target
	}
	return nil, id, fail(Corrupt, "tags are nested more than five levels deep", "")
}

// localWalk collects the IDs of the objects that the Store lacks.
type localWalk struct {
	ctx     context.Context
	objects *objectStore
	has     func(plumbing.Hash) bool
	seen    map[plumbing.Hash]bool
	ids     []plumbing.Hash
}

// add collects id and reports whether it is new.
func (w *localWalk) add(id plumbing.Hash) bool {
	if w.seen[id] || id == emptyTree || w.has(id) {
		return false
	}
	w.seen[id] = true
	w.ids = append(w.ids, id)
	return true
}

// walkCommits collects depth commits from tip, breadth first, and returns the shallow ones.
func (w *localWalk) walkCommits(tip plumbing.Hash, depth int) (shallow []string, err error) {
	visited := map[plumbing.Hash]bool{tip: true}
	level := []plumbing.Hash{tip}
	for d := 1; len(level) > 0; d++ {
		var next []plumbing.Hash
		for _, id := range level {
			if err := w.ctx.Err(); err != nil {
				return nil, err
			}
			c, err := readCommit(w.objects, id)
			if err != nil {
				return nil, err
			}
			if isComplete := d > 1 && depth != fullDepth && w.has(id); isComplete {
				continue // its history was fetched with it
			}
			if w.add(id) {
				if err := w.walkTree(c.tree, 0); err != nil {
					return nil, err
				}
			}
			// A parent can be missing: the repository may be a shallow clone itself.
			lacksParent := slices.ContainsFunc(c.parents, func(parent plumbing.Hash) bool {
				_, err := w.objects.find(parent)
				return err != nil
			})
			isAtDepthLimit := d >= depth && len(c.parents) > 0
			if lacksParent || isAtDepthLimit {
				shallow = append(shallow, id.String())
				continue
			}
			for _, p := range c.parents {
				if !visited[p] {
					visited[p] = true
					next = append(next, p)
				}
			}
		}
		level = next
	}
	return shallow, nil
}

// walkTree collects a tree recursively. Names are validated later, when the tree is checked out.
func (w *localWalk) walkTree(id plumbing.Hash, depth int) error {
	if !w.add(id) {
		return nil
	}
	if len(w.ids) > maxPackObjects || depth > 1000 {
		return fail(TooLarge, "the repository has too many objects, or directories too deep", "use a smaller repository")
	}
	entries, err := readTree(w.objects, id)
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch e.mode {
		case modeSubmodule:
		case modeDir:
			if err := w.walkTree(e.id, depth+1); err != nil {
				return err
			}
		default:
			w.add(e.id)
		}
	}
	return nil
}

func localError(err error) error {
	if isClassified(err) {
		return err
	}
	return fail(Corrupt, "cannot read the repository's refs: "+printable(err.Error(), 200), hintFsck)
}

// refDirs returns the directories to watch for changes of the refs. The first contains HEAD and packed-refs.
func refDirs(gitdir string, refs []string) []string {
	dirs := []string{gitdir}
	seen := map[string]bool{gitdir: true}
	for _, ref := range append([]string{"refs/heads/x"}, refs...) {
		for p := path.Dir(ref); p != "." && p != "/"; p = path.Dir(p) {
			if d := filepath.Join(gitdir, filepath.FromSlash(p)); !seen[d] {
				seen[d] = true
				dirs = append(dirs, d)
			}
		}
	}
	return dirs
}
