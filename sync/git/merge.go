package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-git/go-git/v5/plumbing"
)

// Conflict means that two commits cannot be merged automatically.
const Conflict Reason = "merge-conflict"

const (
	// maxMergePacks is the number of packs at which a repository that is used for merges starts over.
	maxMergePacks = 256
	// maxRenameCandidates limits the added files whose content is compared with a deleted one.
	maxRenameCandidates = 200
)

func conflictIn(name string) error {
	return fail(Conflict, "merge conflict in "+printable(name, 200), "merge or rebase the branch")
}

// VisitMerge is like [Store.Visit], but the files are those of head merged into base. Everything else
// in the Checkout, including the verified signature, is that of head. It may discard fetched history,
// so do not use it on a Store that follows sources.
func (s *Store) VisitMerge(
	ctx context.Context, name string, spec Spec, base, head string, visit func(*Checkout) error,
) error {
	key := worktreeKey(name)
	unlock, err := s.lock(ctx, key)
	if err != nil {
		return err
	}
	defer unlock()
	var c *Checkout
	err = s.withCommits(ctx, "merge", spec, []string{base, head}, func(ctx context.Context, r *repository) error {
		tree, err := r.merge(ctx, plumbing.NewHash(base), plumbing.NewHash(head))
		if err != nil {
			return err
		}
		c, err = s.checkOut(ctx, r, key, spec, Tip{Commit: head, Object: head}, tree)
		return err
	})
	if err != nil {
		return err
	}
	return visit(c)
}

// Parent returns the first parent of a commit, or the commit itself if it has none. It may discard
// history like [Store.VisitMerge].
func (s *Store) Parent(ctx context.Context, spec Spec, id string) (string, error) {
	err := s.withCommits(ctx, "fetch", spec, []string{id}, func(_ context.Context, r *repository) error {
		c, err := readCommit(r.objects, plumbing.NewHash(id))
		if err == nil && len(c.parents) > 0 {
			id = c.parents[0].String()
		}
		return err
	})
	return id, err
}

// Contains reports whether a commit is tip or one of its ancestors, as far as the recent history of
// newest and earlier fetches show. It may discard history like [Store.VisitMerge].
func (s *Store) Contains(ctx context.Context, spec Spec, newest, tip, id string) (found bool, err error) {
	err = s.withCommits(ctx, "fetch", spec, []string{newest}, func(_ context.Context, r *repository) error {
		reached, _ := r.ancestors(plumbing.NewHash(tip), nil)
		found = reached[plumbing.NewHash(id)] != nil
		return r.objects.ctx.Err()
	})
	return found, err
}

// withCommits fetches the commits that are missing and calls use.
func (s *Store) withCommits(
	ctx context.Context, verb string, spec Spec, ids []string, use func(context.Context, *repository) error,
) error {
	return s.withRepository(ctx, verb, spec, func(ctx context.Context, repo *repository) error {
		if repo.countPacks() >= maxMergePacks {
			if err := repo.reset(); err != nil {
				return err
			}
		}
		for _, id := range ids {
			if !isHexID(id) {
				return fail(RefNotFound, fmt.Sprintf("%q is not a full commit ID", printable(id, 60)), "")
			}
			if repo.has(id) {
				continue
			}
			if err := repo.fetchRecent(ctx, Tip{Commit: id, Object: id}); err != nil {
				return err
			}
		}
		err := use(ctx, repo)
		if errors.Is(err, Corrupt) {
			_ = repo.reset() // the damage may be local; the next attempt fetches again
		}
		return err
	})
}

// ancestors returns the stored commits that are reachable from start without passing one in stop.
func (r *repository) ancestors(
	start plumbing.Hash, stop map[plumbing.Hash]*commit,
) (reached map[plumbing.Hash]*commit, complete bool) {
	reached = map[plumbing.Hash]*commit{}
	complete = true
	for queue := []plumbing.Hash{start}; len(queue) > 0; queue = queue[1:] {
		id := queue[0]
		if reached[id] != nil {
			continue
		}
		c, err := readCommit(r.objects, id)
		if err != nil {
			complete = false
			continue
		}
		reached[id] = &commit{tree: c.tree, when: c.when}
		if stop[id] == nil {
			queue = append(queue, c.parents...)
		}
	}
	return reached, complete
}

// mergeBase returns the tree of the best stored common ancestor, and whether that result is certain.
func (r *repository) mergeBase(base, head plumbing.Hash) (tree plumbing.Hash, certain bool) {
	ofBase, _ := r.ancestors(base, nil)
	common, complete := r.ancestors(head, ofBase)
	maps.DeleteFunc(common, func(id plumbing.Hash, _ *commit) bool { return ofBase[id] == nil })
	newestFirst := slices.SortedFunc(maps.Keys(common), func(a, b plumbing.Hash) int {
		return cmp.Or(common[b].when.Compare(common[a].when), slices.Compare(a[:], b[:]))
	})
	for _, id := range newestFirst {
		if common[id] != nil && len(common) > 1 {
			older, _ := r.ancestors(id, nil)
			maps.DeleteFunc(common, func(o plumbing.Hash, _ *commit) bool { return o != id && older[o] != nil })
		}
	}
	for _, id := range newestFirst {
		if c := common[id]; c != nil {
			return c.tree, complete
		}
	}
	return plumbing.ZeroHash, false
}

// merge stores the tree that results from merging head into base.
func (r *repository) merge(ctx context.Context, base, head plumbing.Hash) (plumbing.Hash, error) {
	origin, certain := r.mergeBase(base, head)
	var trees []plumbing.Hash
	for _, id := range []plumbing.Hash{base, head} {
		if !certain && len(r.shallow) > 0 {
			tip := Tip{Commit: id.String(), Object: id.String()}
			if err := r.fetch(ctx, tip, fullDepth); err != nil {
				return origin, err
			}
			origin, certain = r.mergeBase(base, head)
		}
		c, err := readCommit(r.objects, id)
		if err != nil {
			return origin, err
		}
		trees = append(trees, c.tree)
	}
	if origin.IsZero() {
		return origin, fail(Conflict, "the branch has no common history with its base", "rebase it")
	}
	if origin == trees[0] {
		return trees[1], nil
	}
	e := newTreeEditor(r.objects, r.limits)
	tree, err := e.mergeTrees(origin, trees[0], trees[1])
	if err != nil {
		return tree, err
	}
	return tree, e.store()
}

func (e *treeEditor) mergeTrees(origin, base, head plumbing.Hash) (plumbing.Hash, error) {
	ours := map[string]fileChange{}
	theirs := map[string]fileChange{}
	result := map[string]leaf{}
	if err := e.diff("", origin, base, ours); err != nil {
		return base, err
	}
	if err := e.diff("", origin, head, theirs); err != nil {
		return base, err
	}
	for name, change := range theirs {
		result[name] = change.new
	}
	for _, name := range slices.Sorted(maps.Keys(theirs)) {
		our, both := ours[name]
		their := theirs[name]
		target := name
		switch {
		case !both || our.new == their.new:
			continue
		case !our.new.exists():
			target = e.findRename(our.old, ours, theirs)
			our = ours[target]
		case !their.new.exists():
			target = e.findRename(our.old, theirs, ours)
			their = theirs[target]
		}
		merged, ok := e.mergeFile(theirs[name].old, our.new, their.new)
		if !ok {
			return base, conflictIn(name)
		}
		result[name] = leaf{}
		result[target] = merged
	}
	return e.apply(base, result)
}

// findRename returns the file that only one side added and that is most like a deleted one, or "".
// As in Git, at least half of the content must be the same.
func (e *treeEditor) findRename(deleted leaf, side, other map[string]fileChange) (best string) {
	added := slices.DeleteFunc(slices.Sorted(maps.Keys(side)), func(name string) bool {
		return side[name].old.exists() || other[name].new.exists()
	})
	if at := slices.IndexFunc(added, func(name string) bool { return side[name].new.id == deleted.id }); at >= 0 {
		return added[at]
	}
	before, _ := e.readFile(deleted) // an unreadable file resembles nothing
	bestScore := 49
	for _, name := range added[:min(len(added), maxRenameCandidates)] {
		after, _ := e.readFile(side[name].new)
		if score := similarity(string(before), string(after)); score > bestScore {
			best = name
			bestScore = score
		}
	}
	return best
}

func (e *treeEditor) mergeFile(origin, ours, theirs leaf) (merged leaf, ok bool) {
	if !origin.isRegular() || !ours.isRegular() || !theirs.isRegular() {
		return merged, false
	}
	merged = ours
	if ours.mode == origin.mode {
		merged.mode = theirs.mode
	}
	switch origin.id {
	case ours.id:
		return leaf{merged.mode, theirs.id}, true
	case theirs.id:
		return merged, true
	}
	var texts []string
	for _, file := range []leaf{origin, ours, theirs} {
		data, err := e.readFile(file)
		if err != nil || slices.Contains(data, 0) {
			return merged, false
		}
		texts = append(texts, string(data))
	}
	text, ok := mergeText(texts[0], texts[1], texts[2])
	return leaf{merged.mode, e.create(plumbing.BlobObject, []byte(text))}, ok
}
