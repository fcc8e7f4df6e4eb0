package git

import (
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
	Depth   int           // directories below each other; 64
	History int           // commits before a tip that are fetched with it; 50
	Time    time.Duration // one operation; 2 minutes
	Stall   time.Duration // without any data from the server; 1 minute
}

func (l Limits) withDefaults() Limits {
	for _, f := range []struct {
		v   *int64
		def int64
	}{{&l.Pack, 1 << 30}, {&l.Object, 128 << 20}, {&l.File, 64 << 20}, {&l.Tree, 512 << 20}} {
		if *f.v <= 0 {
			*f.v = f.def
		}
	}
	for _, f := range []struct {
		v   *int
		def int
	}{{&l.Entries, 100_000}, {&l.Depth, 64}, {&l.History, 50}} {
		if *f.v <= 0 {
			*f.v = f.def
		}
	}
	if l.Time <= 0 {
		l.Time = 2 * time.Minute
	}
	if l.Stall <= 0 {
		l.Stall = time.Minute
	}
	return l
}

// Store keeps the objects and checkouts of all sources below one directory:
//
//	repos/<key>/          a bare repository for each URL, with the last commits of what was followed
//	checkouts/<tree>/     the files of one tree, shared by all sources that have it
//	worktrees/<key>/      the files of the commit that Visit saw last under a name
//
// All of it can be deleted while no process uses it: the next Fetch brings it again. It is safe for
// concurrent use by one process; operations on one repository wait for each other.
type Store struct {
	dir    string
	limits Limits

	mu        sync.Mutex          // guards locks and worktrees
	worktrees map[string]*listing // what each work tree holds; absent if unknown
	locks     map[string]chan struct{}

	shelfMu sync.Mutex // guards shelf
	shelf   *shelf
}

// maxPacks is the number of packs after which a repository is fetched afresh. Each fetch adds one.
const maxPacks = 64

// Open makes dir if it is missing and returns a Store on it. Zero fields of limits take the defaults.
func Open(dir string, limits Limits) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("open the source store: %w", err)
	}
	checkouts := filepath.Join(dir, "checkouts")
	for _, d := range []string{filepath.Join(dir, "repos"), checkouts} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, fmt.Errorf("open the source store: %w", err)
		}
	}
	for _, pattern := range []string{testDirPattern, "repos/*/objects/pack/incoming-*"} { // left by a crash
		names, _ := fs.Glob(os.DirFS(dir), pattern)
		for _, name := range names {
			_ = os.RemoveAll(filepath.Join(dir, name))
		}
	}
	root, err := os.OpenRoot(checkouts)
	if err != nil {
		return nil, fmt.Errorf("open the source store: %w", err)
	}
	limits = limits.withDefaults()
	// Only the limits that judge a tree belong to what was judged.
	judged := Limits{File: limits.File, Tree: limits.Tree, Entries: limits.Entries, Depth: limits.Depth}
	return &Store{
		dir: dir, limits: limits, locks: map[string]chan struct{}{}, worktrees: map[string]*listing{},
		shelf: &shelf{root: root, dir: checkouts, limits: judged, known: map[string]bool{}},
	}, nil
}

// Close releases the Store's directory handle.
func (s *Store) Close() error { return s.shelf.root.Close() }

// Tip is what a branch or tag points to.
type Tip struct {
	Ref    string // short name, "main" or "v1.2"
	Commit string // the commit's id, hex
	Object string // the annotated tag's id for an annotated tag, else the same as Commit; if empty, Fetch finds it
}

// Resolve asks the remote once what the source's ref points to, without fetching anything.
func (s *Store) Resolve(ctx context.Context, spec Spec) (tip Tip, err error) {
	ctx, done, loc, err := s.begin(ctx, "poll", spec, &err)
	if err != nil {
		return Tip{}, err
	}
	defer done()
	a, err := lookup(ctx, spec, loc, s.limits)
	if err != nil {
		return Tip{}, err
	}
	return a.tip(spec)
}

// lookup is one ls-remote.
func lookup(ctx context.Context, spec Spec, loc location, limits Limits) (*advertisement, error) {
	r, err := openRemote(spec, loc, limits)
	if err != nil {
		return nil, err
	}
	defer r.close()
	return r.refs(ctx)
}

// begin checks spec and sets the deadline; done must be deferred, it explains *err.
func (s *Store) begin(parent context.Context, verb string, spec Spec, err *error) (context.Context, func(), location, error) {
	loc, specErr := spec.location()
	if specErr != nil {
		return nil, nil, loc, explainSpec(spec, specErr)
	}
	ctx, cancel := context.WithTimeout(parent, s.limits.Time)
	return ctx, func() {
		*err = explain(ctx, verb+" "+spec.String(), StoreFailed, *err, spec.secrets())
		cancel()
	}, loc, nil
}

// Fetch brings the commit of tip, verifies its signature as spec wants it, judges its tree and writes
// its files. Nothing of the commit is written before its signature was verified. A commit that is here
// already costs no network; a tree that is here already costs no writing. What refuses the commit as a
// whole is an error; what concerns one path is among the Problems of the Checkout.
func (s *Store) Fetch(ctx context.Context, spec Spec, tip Tip) (*Checkout, error) {
	return s.fetch(ctx, spec, tip, s.materialise)
}

// treeWriter puts the files of a tree on disk and returns their directory.
type treeWriter func(context.Context, *repository, plumbing.Hash) (string, *listing, error)

func (s *Store) fetch(ctx context.Context, spec Spec, tip Tip, write treeWriter) (c *Checkout, err error) {
	needsTag := tip.Object == "" && strings.HasPrefix(spec.refName(), "refs/tags/")
	if tip.Object == "" {
		tip.Object = tip.Commit
	}
	if !isHexID(tip.Commit) || !isHexID(tip.Object) {
		return nil, fail(RefNotFound, fmt.Sprintf("fetch %s: %q is not a full commit ID", spec,
			printable(tip.Commit, 60)), "")
	}
	ctx, done, loc, err := s.begin(ctx, "fetch", spec, &err)
	if err != nil {
		return nil, err
	}
	defer done()
	repo, unlock, err := s.lock(ctx, loc)
	if err != nil {
		return nil, err
	}
	defer unlock()
	remote := &lazyRemote{open: func() (remote, error) { return openRemote(spec, loc, s.limits) }}
	defer remote.close()

	var lookupErr error
	if needsTag {
		tip.Object, lookupErr = repo.tagObject(ctx, remote, spec, tip.Commit)
	}
	reused, err := repo.ensure(ctx, remote, tip, s.limits)
	if err != nil {
		return nil, err
	}
	c, err = s.check(ctx, repo, spec, tip, write)
	if errors.Is(err, Corrupt) && reused {
		// What was here may be damaged on our side. Fetch it afresh before the repository is blamed.
		if err := repo.reset(); err != nil {
			return nil, err
		}
		remote.close()
		if _, err := repo.ensure(ctx, remote, tip, s.limits); err != nil {
			return nil, err
		}
		c, err = s.check(ctx, repo, spec, tip, write)
	}
	if lookupErr != nil && errors.Is(err, Unsigned) {
		return nil, lookupErr // the signature may be on the tag that could not be looked up
	}
	return c, err
}

// tagObject returns the object by which the source's tag names commit, or commit itself if there is none. SSH servers
// only serve that object, and it may carry the signature. A stored tag is used first, so a restart needs no network.
func (r *repository) tagObject(ctx context.Context, remote *lazyRemote, spec Spec, commit string) (string, error) {
	for _, stored := range r.tips {
		if stored.commit == commit && stored.object != commit {
			t, err := readTag(r.objects(), plumbing.NewHash(stored.object))
			if err == nil && "refs/tags/"+t.name == spec.refName() {
				return stored.object, nil
			}
		}
	}
	rem, err := remote.get()
	if err != nil {
		return commit, err
	}
	a, err := rem.refs(ctx)
	if err != nil {
		remote.close()
		return commit, err
	}
	if now, err := a.tip(spec); err == nil && now.Commit == commit {
		return now.Object, nil
	}
	return commit, nil
}

// check verifies the tip and makes the checkout of its tree.
func (s *Store) check(ctx context.Context, repo *repository, spec Spec, tip Tip, write treeWriter) (*Checkout, error) {
	objects := repo.objects()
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
	dir, list, err := write(ctx, repo, commit.tree)
	if err != nil {
		return nil, err
	}
	tree := commit.tree.String()
	if p := cleanSubPath(spec.Path); p != "" {
		if e, ok := list.find(p); !ok || e.Mode != modeDir || e.Absent {
			return nil, failPath(PathNotFound, p, fmt.Sprintf("the commit has no directory %q", printable(p, 200)), list.nearDirs(p))
		}
	}
	repo.lastTree = tree
	return &Checkout{
		Dir: dir, Ref: tip.Ref, Commit: tip.Commit, Tree: tree,
		Author: commit.author, Subject: commit.subject, When: commit.when, Signer: signer,
		Problems: slices.Clone(list.Problems), list: list, store: s, spec: &spec,
	}, nil
}

func (s *Store) materialise(ctx context.Context, repo *repository, tree plumbing.Hash) (string, *listing, error) {
	objects, dir := repo.objects(), s.shelf.path(tree.String())
	s.shelfMu.Lock()
	defer s.shelfMu.Unlock()
	if list, ok := s.shelf.open(tree.String()); ok {
		return dir, list, nil
	}
	var prev *previous
	if repo.lastTree != "" {
		if old, ok := s.shelf.open(repo.lastTree); ok {
			prev = &previous{tree: repo.lastTree, list: old}
		}
	}
	list, err := listTree(objects, tree, s.limits, prev)
	if err != nil {
		return "", nil, err
	}
	if err := s.shelf.write(ctx, objects, tree.String(), list, prev); err != nil {
		return "", nil, err
	}
	return dir, list, nil
}

// nearDirs names directories that the person may have meant.
func (l *listing) nearDirs(p string) string {
	if e, ok := l.find(p); ok && e.Mode != modeDir && !e.Absent {
		return "it is a file; use its directory"
	}
	parent := p
	for parent != "" {
		if i := strings.LastIndexByte(parent, '/'); i >= 0 {
			parent = parent[:i]
		} else {
			parent = ""
		}
		if e, ok := l.find(parent); ok && e.Mode == modeDir {
			break
		}
	}
	var names []string
	for _, e := range l.Entries {
		rest, ok := strings.CutPrefix(e.Path, parent)
		if rest = strings.TrimPrefix(rest, "/"); ok && e.Mode == modeDir && rest != "" && !strings.Contains(rest, "/") {
			names = append(names, printable(e.Path, 60))
		}
	}
	if len(names) == 0 {
		return "there is no directory at that level"
	}
	more := ""
	if len(names) > 5 {
		more = fmt.Sprintf(" and %d more", len(names)-5)
		names = names[:5]
	}
	return "available: " + strings.Join(names, ", ") + more
}

// Prune removes the checkouts whose tree is not in keep. The caller names the trees (Checkout.Tree) of
// every revision it may still read files of.
func (s *Store) Prune(keep []string) error {
	s.shelfMu.Lock()
	defer s.shelfMu.Unlock()
	kept := map[string]bool{}
	for _, t := range keep {
		kept[t] = true
	}
	if err := s.shelf.prune(kept); err != nil {
		return fmt.Errorf("prune checkouts: %w", err)
	}
	return nil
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
		_, unlock, err := s.lockKey(ctx, key)
		if err != nil {
			return err
		}
		errs = append(errs, os.RemoveAll(filepath.Join(s.dir, "repos", e.Name())))
		unlock()
	}
	return errors.Join(errs...)
}

// lock waits for the repository of loc and opens it.
func (s *Store) lock(ctx context.Context, loc location) (*repository, func(), error) {
	dir, unlock, err := s.lockKey(ctx, loc.repoKey())
	if err != nil {
		return nil, nil, err
	}
	repo, err := openRepository(ctx, dir, s.limits)
	if err != nil {
		unlock()
		return nil, nil, err
	}
	return repo, func() {
		repo.changed()
		repo.save()
		unlock()
	}, nil
}

func (s *Store) lockKey(ctx context.Context, key string) (dir string, unlock func(), err error) {
	s.mu.Lock()
	l, ok := s.locks[key]
	if !ok {
		l = make(chan struct{}, 1)
		s.locks[key] = l
	}
	s.mu.Unlock()
	select {
	case l <- struct{}{}:
		return filepath.Join(s.dir, "repos", key), func() { <-l }, nil
	case <-ctx.Done():
		return "", nil, ctx.Err()
	}
}

// lazyRemote opens a remote when it is first asked: a commit that is here needs none.
type lazyRemote struct {
	open func() (remote, error)
	r    remote
}

func (l *lazyRemote) get() (remote, error) {
	if l.r == nil {
		r, err := l.open()
		if err != nil {
			return nil, err
		}
		l.r = r
	}
	return l.r, nil
}

func (l *lazyRemote) close() {
	if l.r != nil {
		l.r.close()
		l.r = nil
	}
}

// repository is a bare repository of ours. Packs and their indexes are the whole of it, beside two
// small files: tips, what was fetched, newest first; and shallow, in Git's own form, the commits that
// are here without their parents.
type repository struct {
	dir      string
	tips     []storedTip
	shallow  []string
	lastTree string // of the checkout made last, whose files the next one may share
	dirty    bool

	openObjects func(dir string) *objectStore
	open        *objectStore // with its indexes and files open; nil after the packs changed
}

// storedTip is a commit that is here with its whole tree, and the object by which a server knows it.
type storedTip struct{ commit, object string }

const (
	maxTips    = 64 // remembered
	maxHaves   = 16 // told to a server
	maxShallow = 4096
)

// openRepository opens or creates a repository for the operation of ctx.
func openRepository(ctx context.Context, dir string, limits Limits) (*repository, error) {
	r := &repository{dir: dir}
	r.openObjects = func(dir string) *objectStore { return openObjects(ctx, dir, dir, limits.Object) }
	if err := r.create(dir); err != nil {
		return nil, err
	}
	for _, line := range readLines(filepath.Join(dir, "tips")) {
		f := strings.Fields(line)
		if len(f) == 2 && f[0] == "tree" {
			r.lastTree = f[1]
		} else if len(f) == 2 && isHexID(f[0]) && isHexID(f[1]) {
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

// create makes the directories that make a bare repository.
func (r *repository) create(dir string) error {
	for _, d := range []string{"objects/pack", "objects/info", "refs/heads"} {
		if err := os.MkdirAll(filepath.Join(dir, filepath.FromSlash(d)), 0o700); err != nil {
			return fail(StoreFailed, "cannot create the repository: "+err.Error(), "")
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "HEAD")); err == nil {
		return nil
	}
	if err := writeFile(filepath.Join(dir, "config"), []byte("[core]\n\trepositoryformatversion = 0\n\tbare = true\n")); err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, "HEAD"), []byte("ref: refs/heads/none\n"))
}

func (r *repository) packDir() string { return filepath.Join(r.dir, "objects", "pack") }

// objects reads the objects that are here now. What it returned before must not be used after changed.
func (r *repository) objects() *objectStore {
	if r.open == nil {
		r.open = r.openObjects(r.dir)
	}
	return r.open
}

// changed closes the packs, so that the next use lists them again.
func (r *repository) changed() {
	if r.open != nil {
		r.open.close()
		r.open = nil
	}
}

// ensure makes sure that tip is here with its tree and some history. It tells whether that rests on
// what was here before.
func (r *repository) ensure(ctx context.Context, remote *lazyRemote, tip Tip, limits Limits) (reused bool, err error) {
	objects := r.objects()
	if objects.has(plumbing.NewHash(tip.Commit)) && objects.has(plumbing.NewHash(tip.Object)) {
		return true, nil
	}
	if r.packs() >= maxPacks {
		if err := r.renew(ctx, remote, tip, limits); err == nil || ctx.Err() != nil {
			return false, err
		}
		remote.close()
	}
	return len(r.tips) > 0, r.fetchRecent(ctx, remote, tip, limits)
}

// fetchRecent fetches tip with its recent history, or alone if that history exceeds the limits: a file that has been
// deleted must not block the source.
func (r *repository) fetchRecent(ctx context.Context, remote *lazyRemote, tip Tip, limits Limits) error {
	err := r.fetch(ctx, remote, tip, limits, limits.History)
	if errors.Is(err, TooLarge) && limits.History > 1 {
		remote.close()
		return r.fetch(ctx, remote, tip, limits, 1)
	}
	return err
}

// fetch brings tip and depth commits of its history.
func (r *repository) fetch(ctx context.Context, remote *lazyRemote, tip Tip, limits Limits, depth int) error {
	rem, err := remote.get()
	if err != nil {
		return err
	}
	req := fetchRequest{
		want: tip.Object, shallow: r.shallow, depth: depth,
		has: r.objects().has, tmp: r.dir,
	}
	for i, t := range r.tips {
		if i == maxHaves {
			break
		}
		req.have = append(req.have, t.commit)
	}
	shallow, err := rem.fetch(ctx, req, func(pack io.Reader) error { return addPack(ctx, r.packDir(), pack, limits) })
	_ = r.objects().loadPacks() // a damaged pack shows when an object is read
	if err != nil {
		return err
	}
	r.setShallow(shallow)
	r.addTip(tip)
	return nil
}

// setShallow keeps the commits, of those known and those told, whose parents are not all here.
func (r *repository) setShallow(told []string) {
	objects := r.objects()
	var keep []string
	seen := map[string]bool{}
	for _, id := range append(told, r.shallow...) {
		if seen[id] || len(keep) >= maxShallow {
			continue
		}
		seen[id] = true
		c, err := readCommit(objects, plumbing.NewHash(id))
		if err != nil {
			continue
		}
		for _, p := range c.parents {
			if !objects.has(p) {
				keep = append(keep, id)
				break
			}
		}
	}
	r.shallow, r.dirty = keep, true
}

func (r *repository) addTip(tip Tip) {
	t := storedTip{tip.Commit, tip.Object}
	r.tips = slices.DeleteFunc(r.tips, func(o storedTip) bool { return o == t })
	r.tips = append([]storedTip{t}, r.tips...)
	if len(r.tips) > maxTips {
		r.tips = r.tips[:maxTips]
	}
	r.dirty = true
}

func (r *repository) packs() (n int) {
	entries, _ := os.ReadDir(r.packDir())
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".pack") {
			n++
		}
	}
	return n
}

// renew replaces many small packs by fetching the tip afresh. It is refused when the fresh repository
// lacks the tip that was followed last: then the old one knows history that the remote may not have
// any more, and that history is what tells a rewind from another branch.
func (r *repository) renew(ctx context.Context, remote *lazyRemote, tip Tip, limits Limits) error {
	fresh := r.dir + ".fresh"
	if err := os.RemoveAll(fresh); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	defer os.RemoveAll(fresh)
	n, err := openRepository(ctx, fresh, limits)
	if err != nil {
		return err
	}
	defer n.changed()
	if err := n.fetchRecent(ctx, remote, tip, limits); err != nil {
		return err
	}
	if len(r.tips) > 0 && !n.objects().has(plumbing.NewHash(r.tips[0].commit)) {
		return fail(StoreFailed, "the last tip is not in the fresh history", "")
	}
	n.lastTree = r.lastTree
	n.changed()
	n.save()
	r.changed()
	old := r.dir + ".old"
	if err := errors.Join(os.RemoveAll(old), os.Rename(r.dir, old), os.Rename(fresh, r.dir), os.RemoveAll(old)); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	r.tips, r.shallow, r.dirty = n.tips, n.shallow, true
	return nil
}

// reset empties the repository.
func (r *repository) reset() error {
	r.changed()
	if err := os.RemoveAll(r.dir); err != nil {
		return fail(StoreFailed, err.Error(), "")
	}
	r.tips, r.shallow, r.dirty = nil, nil, true
	return r.create(r.dir)
}

// save writes tips and shallow. What can't be written costs the next fetch some bytes, nothing else.
func (r *repository) save() {
	var b strings.Builder
	for _, t := range r.tips {
		fmt.Fprintf(&b, "%s %s\n", t.commit, t.object)
	}
	if r.lastTree != "" {
		fmt.Fprintf(&b, "tree %s\n", r.lastTree)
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

// writeFile replaces a file as a whole.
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
