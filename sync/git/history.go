package git

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-git/go-git/v5/plumbing"
)

// Relation is the position of a new commit relative to an old one.
type Relation int

// The relations of a new commit to the old one.
const (
	// Unknown: the commits in between are not available. A caller that requires approval for a Rewind should also
	// require it for Unknown.
	Unknown  Relation = iota
	Same              // the same commit
	Forward           // old is an ancestor of new
	Rewind            // new is an ancestor of old
	Diverged          // neither
)

func (r Relation) String() string {
	return [...]string{"unknown", "same", "forward", "rewind", "diverged"}[r]
}

// Relation compares two commits that were fetched for spec. The stored commits suffice if the branch moved by fewer
// than Limits.History commits. Otherwise it fetches the whole history of new and then of old, within the limits. The
// result can still be Unknown, because many servers do not serve unreachable commits.
func (s *Store) Relation(ctx context.Context, spec Spec, old, new string) (rel Relation, err error) {
	if old == new {
		return Same, nil
	}
	if !isHexID(old) || !isHexID(new) {
		return Unknown, fail(RefNotFound, fmt.Sprintf("compare commits of %s: %q and %q are not full commit IDs", spec,
			printable(old, 60), printable(new, 60)), "")
	}
	err = s.withRepository(ctx, "compare commits of", spec, func(ctx context.Context, repo *repository) (err error) {
		rel, err = relate(ctx, repo, old, new)
		for _, commit := range []string{new, old} {
			if rel != Unknown || err != nil {
				break
			}
			if hasWholeHistory := len(repo.shallow) == 0 && repo.has(commit); hasWholeHistory {
				continue
			}
			tip := Tip{Commit: commit, Object: commit}
			for _, t := range repo.tips {
				if t.commit == commit {
					tip.Object = t.object
				}
			}
			err = repo.fetch(ctx, tip, fullDepth)
			if err == nil || errors.Is(err, TooLarge) || errors.Is(err, RefNotFound) {
				rel, err = relate(ctx, repo, old, new)
			}
		}
		return err
	})
	return rel, err
}

// relate walks the ancestors of both commits in turn, breadth first, until one walk reaches the other commit or both
// end. A missing parent makes the result inconclusive.
func relate(ctx context.Context, repo *repository, old, new string) (Relation, error) {
	type step struct {
		id        plumbing.Hash
		direction Relation // Forward searches from new for old, and Rewind from old for new
	}
	goals := map[Relation]plumbing.Hash{Forward: plumbing.NewHash(old), Rewind: plumbing.NewHash(new)}
	seen := map[step]bool{}
	otherwise := Diverged
	for queue := []step{{goals[Rewind], Forward}, {goals[Forward], Rewind}}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if err := ctx.Err(); err != nil {
			return Unknown, err
		}
		if at.id == goals[at.direction] {
			return at.direction, nil
		}
		if !repo.objects.has(at.id) {
			otherwise = Unknown
			continue
		}
		c, err := readCommit(repo.objects, at.id)
		if err != nil {
			return Unknown, err
		}
		for _, parent := range c.parents {
			if next := (step{parent, at.direction}); !seen[next] {
				seen[next] = true
				queue = append(queue, next)
			}
		}
	}
	return otherwise, nil
}
