package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/google/renameio/v2/maybe"
)

// Limits bound what one repository may cost. Zero fields take the defaults.
type Limits struct {
	Pack    int64         // bytes read from the remote in one fetch; 1 GiB. Unpacked, it may be four times that
	Object  int64         // inflated size of one object of a pack; 128 MiB
	File    int64         // size of one file of a checkout; 64 MiB. A larger one is a Problem
	Tree    int64         // size of all files of a checkout together; 512 MiB
	Entries int           // files and directories of a checkout; 100,000
	Depth   int           // levels of nested directories; 64
	History int           // commits before a tip that are fetched with it; 50
	Time    time.Duration // one operation; 2 minutes
	Stall   time.Duration // without any data from the server; 1 minute
}

func (l Limits) withDefaults() Limits {
	setDefault(&l.Pack, 1<<30)
	setDefault(&l.Object, 128<<20)
	setDefault(&l.File, 64<<20)
	setDefault(&l.Tree, 512<<20)
	setDefault(&l.Entries, 100_000)
	setDefault(&l.Depth, 64)
	setDefault(&l.History, 50)
	setDefault(&l.Time, 2*time.Minute)
	setDefault(&l.Stall, time.Minute)
	return l
}

func setDefault[T ~int | ~int64](value *T, fallback T) {
	if *value <= 0 {
		*value = fallback
	}
}

// Store keeps the objects and checkouts of all sources below one directory:
//
//	repos/<key>/          a bare repository for each URL, with the recent commits of the followed refs
//	worktrees/<key>/      the files of the commit last visited under a name
//
// All of it can be deleted while no process uses it: the next Visit restores it. It is safe for
// concurrent use by one process; operations on one repository wait for each other.
type Store struct {
	dir    string
	limits Limits

	mu        sync.Mutex          // guards locks and worktrees
	worktrees map[string]*listing // what each work tree holds; absent if unknown
	locks     map[string]chan struct{}
}

// maxPacks is the number of packs after which a repository is cloned again. Each fetch adds one.
const maxPacks = 64

// Open creates dir if it is missing and returns a Store on it. Zero fields of limits take the defaults.
func Open(dir string, limits Limits) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("open the source store: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "repos"), 0o700); err != nil {
		return nil, fmt.Errorf("open the source store: %w", err)
	}
	for _, pattern := range []string{testDirPattern, "repos/*/objects/pack/incoming-*"} { // left by a crash
		names, _ := fs.Glob(os.DirFS(dir), pattern)
		for _, name := range names {
			_ = os.RemoveAll(filepath.Join(dir, name))
		}
	}
	return &Store{
		dir:       dir,
		limits:    limits.withDefaults(),
		locks:     map[string]chan struct{}{},
		worktrees: map[string]*listing{},
	}, nil
}

// Close has nothing to release, because a Store keeps no file open between operations.
func (s *Store) Close() error { return nil }

// Tip is what a branch or tag points to.
type Tip struct {
	Ref    string // short name, "main" or "v1.2"
	Commit string // the commit's ID, hex
	Object string // the annotated tag's ID for an annotated tag, else the same as Commit; if empty, Visit finds it
}

// Resolve returns the tip of the source's ref, without fetching objects.
func (s *Store) Resolve(ctx context.Context, spec Spec) (tip Tip, err error) {
	err = s.runOperation(ctx, "poll", spec, func(ctx context.Context, loc location) error {
		a, err := lsRemote(ctx, spec, loc, s.limits)
		if err == nil {
			tip, err = a.tip(spec)
		}
		return err
	})
	return tip, err
}

// lsRemote lists the refs of a repository in a session of its own.
func lsRemote(ctx context.Context, spec Spec, loc location, limits Limits) (*advertisement, error) {
	r, err := openRemote(spec, loc, limits)
	if err != nil {
		return nil, err
	}
	defer r.close()
	return r.refs(ctx)
}

// runOperation validates spec and calls run with a deadline. It returns an *Error without secrets.
func (s *Store) runOperation(
	ctx context.Context, verb string, spec Spec, run func(context.Context, location) error,
) error {
	loc, err := spec.location()
	if err != nil {
		return explainSpec(spec, err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.limits.Time)
	defer cancel()
	return explain(ctx, verb+" "+spec.String(), StoreFailed, run(ctx, loc), spec.secrets())
}

// withRepository is runOperation with exclusive use of the source's repository.
func (s *Store) withRepository(
	ctx context.Context, verb string, spec Spec, use func(context.Context, *repository) error,
) error {
	return s.runOperation(ctx, verb, spec, func(ctx context.Context, loc location) error {
		unlock, err := s.lock(ctx, loc.repoKey())
		if err != nil {
			return err
		}
		defer unlock()
		repo, err := openRepository(ctx, filepath.Join(s.dir, "repos", loc.repoKey()), origin{spec, loc}, s.limits)
		if err != nil {
			return err
		}
		defer repo.close()
		return use(ctx, repo)
	})
}

// fetch fetches the commit of tip, and checks it out in a work tree.
func (s *Store) fetch(ctx context.Context, worktree string, spec Spec, tip Tip) (c *Checkout, err error) {
	if spec.TagRange != "" { // a signature is that of one tag
		spec.Tag, spec.TagRange = tip.Ref, ""
	}
	needsTag := tip.Object == "" && strings.HasPrefix(spec.refName(), "refs/tags/")
	tip.Object = cmp.Or(tip.Object, tip.Commit)
	if !isHexID(tip.Commit) || !isHexID(tip.Object) {
		return nil, fail(RefNotFound, fmt.Sprintf("fetch %s: %q is not a full commit ID", spec,
			printable(tip.Commit, 60)), "")
	}
	err = s.withRepository(ctx, "fetch", spec, func(ctx context.Context, repo *repository) error {
		var lookupErr error
		if needsTag {
			tip.Object, lookupErr = repo.tagObject(ctx, tip.Commit)
		}
		reused, err := repo.ensure(ctx, tip)
		if err != nil {
			return err
		}
		c, err = s.checkOut(ctx, repo, worktree, spec, tip, plumbing.ZeroHash)
		if errors.Is(err, Corrupt) && reused {
			// The local copy may be damaged. Fetch it again before reporting the remote as corrupt.
			if err := repo.reset(); err != nil {
				return err
			}
			if _, err := repo.ensure(ctx, tip); err != nil {
				return err
			}
			c, err = s.checkOut(ctx, repo, worktree, spec, tip, plumbing.ZeroHash)
		}
		if lookupErr != nil && errors.Is(err, Unsigned) {
			return lookupErr // the signature may be on the tag that could not be resolved
		}
		return err
	})
	return c, err
}

// tagObject returns the object by which the source's tag names commit, or commit itself if there is none. SSH servers
// only serve that object, and it may carry the signature. A stored tag is used first, so a restart needs no network.
func (r *repository) tagObject(ctx context.Context, commit string) (string, error) {
	for _, stored := range r.tips {
		if stored.commit == commit && stored.object != commit {
			t, err := readTag(r.objects, plumbing.NewHash(stored.object))
			if err == nil && "refs/tags/"+t.name == r.origin.spec.refName() {
				return stored.object, nil
			}
		}
	}
	a, err := lsRemote(ctx, r.origin.spec, r.origin.loc, r.limits)
	if err != nil {
		return commit, err
	}
	if now, err := a.tip(r.origin.spec); err == nil && now.Commit == commit {
		return now.Object, nil
	}
	return commit, nil
}

// checkOut verifies the tip, and writes the files of a tree to a work tree. A zero tree stands for that of the tip.
func (s *Store) checkOut(
	ctx context.Context, repo *repository, worktree string, spec Spec, tip Tip, tree plumbing.Hash,
) (*Checkout, error) {
	objects := repo.objects
	if _, end, err := peel(objects, plumbing.NewHash(tip.Object)); err != nil {
		return nil, err
	} else if end.String() != tip.Commit {
		return nil, fail(Corrupt, "the tag object "+tip.Object+" does not name commit "+tip.Commit, "")
	}
	commit, err := readCommit(objects, plumbing.NewHash(tip.Commit))
	if err != nil {
		return nil, err
	}
	signer, err := verifyTip(objects, spec, tip, commit)
	if err != nil {
		return nil, err
	}
	tree = cmp.Or(tree, commit.tree)
	list, err := s.updateWorktree(ctx, worktree, objects, tree)
	if err != nil {
		return nil, err
	}
	if p := cleanSubPath(spec.Path); p != "" {
		if e, ok := list.find(p); !ok || !e.isCheckedOutDir() {
			return nil, fail(PathNotFound, fmt.Sprintf("the commit has no directory %q", printable(p, 200)),
				list.suggestDirs(p))
		}
	}
	return &Checkout{
		Dir: s.worktreeDir(worktree), Ref: tip.Ref, Commit: tip.Commit, Tree: tree.String(), Signer: signer,
		Problems: slices.Clone(list.Problems), list: list, store: s, spec: &spec, worktree: worktree,
		demand: &demand{requested: map[string]bool{}, failures: map[string]string{}},
	}, nil
}

// suggestDirs returns a hint with the directories that the user may have meant by p.
func (l *listing) suggestDirs(p string) string {
	if e, ok := l.find(p); ok && e.Mode != modeDir && !e.Absent {
		return "it is a file; use its directory"
	}
	parent := p
	for parent != "" {
		parent = parent[:max(strings.LastIndexByte(parent, '/'), 0)]
		if e, ok := l.find(parent); ok && e.Mode == modeDir {
			break
		}
	}
	var names []string
	for _, e := range l.Entries {
		rest, ok := strings.CutPrefix(e.Path, parent)
		rest = strings.TrimPrefix(rest, "/")
		isChild := ok && rest != "" && !strings.Contains(rest, "/")
		if isChild && e.Mode == modeDir {
			names = append(names, e.Path)
		}
	}
	if len(names) == 0 {
		return "there is no directory at that level"
	}
	return "available: " + abbreviateList(names)
}

// Forget removes the repositories that none of specs reads.
func (s *Store) Forget(ctx context.Context, specs []Spec) error {
	kept := map[string]bool{}
	for _, spec := range specs {
		if loc, err := spec.location(); err == nil {
			kept[loc.repoKey()] = true
		}
	}
	entries, err := os.ReadDir(filepath.Join(s.dir, "repos"))
	if err != nil {
		return fmt.Errorf("forget repositories: %w", err)
	}
	var errs []error
	for _, e := range entries {
		key, _, _ := strings.Cut(e.Name(), ".")
		if kept[key] {
			continue
		}
		unlock, err := s.lock(ctx, key)
		if err != nil {
			return err
		}
		errs = append(errs, os.RemoveAll(filepath.Join(s.dir, "repos", e.Name())))
		unlock()
	}
	return errors.Join(errs...)
}

// lock waits for exclusive use of a repository or work tree.
func (s *Store) lock(ctx context.Context, key string) (unlock func(), err error) {
	s.mu.Lock()
	l, ok := s.locks[key]
	if !ok {
		l = make(chan struct{}, 1)
		s.locks[key] = l
	}
	s.mu.Unlock()
	select {
	case l <- struct{}{}:
		return func() { <-l }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// repository is a bare repository of the Store. Besides its packs it has two files: tips lists the fetched tips, newest
// first, and shallow lists the commits without parents, in Git's format.
type repository struct {
	dir     string
	origin  origin
	limits  Limits
	tips    []storedTip
	shallow []string
	dirty   bool

	objects *objectStore
}

// storedTip is a commit that is stored with its whole tree, and the object that its ref pointed to.
type storedTip struct{ commit, object string }

const (
	maxTips    = 64 // stored
	maxHaves   = 16 // sent to a server
	maxShallow = 4096
)

// openRepository opens or creates a repository for the operation of ctx.
func openRepository(ctx context.Context, dir string, from origin, limits Limits) (*repository, error) {
	r := &repository{dir: dir, origin: from, limits: limits, objects: openObjects(ctx, dir, dir, limits.Object)}
	if err := r.create(); err != nil {
		return nil, err
	}
	for _, line := range readLines(filepath.Join(dir, "tips")) {
		f := strings.Fields(line)
		if len(f) == 2 && isHexID(f[0]) && isHexID(f[1]) {
			r.tips = append(r.tips, storedTip{f[0], f[1]})
		}
	}
	for _, line := range readLines(filepath.Join(dir, "shallow")) {
		if isHexID(line) {
			r.shallow = append(r.shallow, line)
		}
	}
	return r, nil
}

func readLines(name string) []string {
	raw, err := os.ReadFile(name)
	if err != nil {
		return nil
	}
	return strings.Split(strings.TrimSpace(string(raw)), "\n")
}

// create initializes a bare repository, unless it exists.
func (r *repository) create() error {
	for _, d := range []string{"objects/pack", "objects/info", "refs/heads"} {
		if err := os.MkdirAll(filepath.Join(r.dir, filepath.FromSlash(d)), 0o700); err != nil {
			return fail(StoreFailed, "cannot create the repository: "+err.Error(), "")
		}
	}
	if _, err := os.Stat(filepath.Join(r.dir, "HEAD")); err == nil {
		return nil
	}
	const config = "[core]\n\trepositoryformatversion = 0\n\tbare = true\n"
	if err := writeFile(filepath.Join(r.dir, "config"), []byte(config)); err != nil {
		return err
	}
	return writeFile(filepath.Join(r.dir, "HEAD"), []byte("ref: refs/heads/none\n"))
}

func (r *repository) packDir() string { return filepath.Join(r.dir, "objects", "pack") }

func (r *repository) close() {
	r.objects.close()
	r.save()
}

// ensure fetches tip with its tree and recent history, unless it is stored. reused reports whether the result depends
// on objects from earlier fetches.
func (r *repository) ensure(ctx context.Context, tip Tip) (reused bool, err error) {
	if r.has(tip.Commit) && r.has(tip.Object) {
		return true, nil
	}
	if r.countPacks() >= maxPacks {
		if err := r.reclone(ctx, tip); err == nil || ctx.Err() != nil {
			return false, err
		}
	}
	return len(r.tips) > 0, r.fetchRecent(ctx, tip)
}

func (r *repository) has(id string) bool { return r.objects.has(plumbing.NewHash(id)) }

// fetchRecent fetches tip with its recent history, or alone if that history exceeds the limits: a file that has been
// deleted must not block the source.
func (r *repository) fetchRecent(ctx context.Context, tip Tip) error {
	err := r.fetch(ctx, tip, r.limits.History)
	if errors.Is(err, TooLarge) && r.limits.History > 1 {
		return r.fetch(ctx, tip, 1)
	}
	return err
}

// fetch fetches tip and depth commits of its history.
func (r *repository) fetch(ctx context.Context, tip Tip, depth int) error {
	req := fetchRequest{want: tip.Object, shallow: r.shallow, depth: depth}
	for _, t := range r.tips[:min(len(r.tips), maxHaves)] {
		req.have = append(req.have, t.commit)
	}
	shallow, err := r.fetchPack(ctx, r.origin, req)
	if err != nil {
		return err
	}
	r.setShallow(shallow)
	r.addTip(tip)
	return nil
}

// fetchPack adds a pack from the repository's own origin or that of a submodule, and returns the shallow commits.
func (r *repository) fetchPack(ctx context.Context, from origin, req fetchRequest) ([]string, error) {
	session, err := openRemote(from.spec, from.loc, r.limits)
	if err != nil {
		return nil, err
	}
	defer session.close()
	req.has = r.objects.has
	req.tmp = r.dir
	shallow, err := session.fetch(ctx, req, func(pack io.Reader) error { return addPack(ctx, r.packDir(), pack, r.limits) })
	_ = r.objects.loadPacks() // a damaged pack shows when an object is read
	return shallow, err
}

// setShallow records which of the known and the newly reported shallow commits still lack a parent.
func (r *repository) setShallow(reported []string) {
	var keep []string
	seen := map[string]bool{}
	for _, id := range append(reported, r.shallow...) {
		if seen[id] || len(keep) >= maxShallow {
			continue
		}
		seen[id] = true
		c, err := readCommit(r.objects, plumbing.NewHash(id))
		if err != nil {
			continue
		}
		for _, p := range c.parents {
			if !r.objects.has(p) {
				keep = append(keep, id)
				break
			}
		}
	}
	r.shallow = keep
	r.dirty = true
}

func (r *repository) addTip(tip Tip) {
	t := storedTip{tip.Commit, tip.Object}
	r.tips = slices.DeleteFunc(slices.Clone(r.tips), func(o storedTip) bool { return o == t })
	r.tips = append([]storedTip{t}, r.tips...)
	if len(r.tips) > maxTips {
		r.tips = r.tips[:maxTips]
	}
	r.dirty = true
}

func (r *repository) countPacks() (n int) {
	entries, _ := os.ReadDir(r.packDir())
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".pack") {
			n++
		}
	}
	return n
}

// reclone replaces many small packs with a new clone of tip. It fails if the clone lacks the previous tip: the old
// packs then hold history that the remote may have lost, which distinguishes a rewind from a diverged branch.
func (r *repository) reclone(ctx context.Context, tip Tip) error {
	fresh := r.dir + ".fresh"
	if err := os.RemoveAll(fresh); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	defer os.RemoveAll(fresh)
	n, err := openRepository(ctx, fresh, r.origin, r.limits)
	if err != nil {
		return err
	}
	defer n.objects.close()
	if err := n.fetchRecent(ctx, tip); err != nil {
		return err
	}
	if len(r.tips) > 0 && !n.has(r.tips[0].commit) {
		return fail(StoreFailed, "the last tip is not in the fresh history", "")
	}
	n.close()
	r.objects.close()
	old := r.dir + ".old"
	err = os.RemoveAll(old)
	if err == nil {
		err = os.Rename(r.dir, old)
	}
	if err == nil {
		err = os.Rename(fresh, r.dir)
	}
	if err == nil {
		err = os.RemoveAll(old)
	}
	if err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	r.tips = n.tips
	r.shallow = n.shallow
	r.dirty = true
	return nil
}

// reset empties the repository.
func (r *repository) reset() error {
	r.objects.close()
	if err := os.RemoveAll(r.dir); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	r.tips = nil
	r.shallow = nil
	r.dirty = true
	return r.create()
}

// save writes tips and shallow. A failure only makes the next fetch larger.
func (r *repository) save() {
	var b strings.Builder
	for _, t := range r.tips {
		fmt.Fprintf(&b, "%s %s\n", t.commit, t.object)
	}
	r.saveIfChanged("tips", b.String())
	if r.dirty {
		r.saveIfChanged("shallow", strings.Join(append(r.shallow, ""), "\n"))
	}
}

func (r *repository) saveIfChanged(name, content string) {
	name = filepath.Join(r.dir, name)
	if old, _ := os.ReadFile(name); string(old) != content {
		_ = writeFile(name, []byte(content))
	}
}

// writeFile replaces a file atomically.
func writeFile(name string, content []byte) error {
	if err := maybe.WriteFile(name, content, 0o600); err != nil {
		return fail(StoreFailed, "cannot write a file: "+err.Error(), "check the free disk space")
	}
	return nil
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	defer d.Close()
	if err := d.Sync(); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	return nil
}
