package git

import (
	"context"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
)

// FindAncestors returns the sorted commits with a prefix that are reachable from tip, which is included. It fetches the
// whole history only if the stored part has none.
func (s *Store) FindAncestors(ctx context.Context, spec Spec, tip, prefix string) (found []string, err error) {
	err = s.withCommits(ctx, "find a commit of", spec, []string{tip}, func(ctx context.Context, r *repository) error {
		search := func() (isComplete bool) {
			reached, isComplete := r.ancestors(plumbing.NewHash(tip), nil)
			for id := range reached {
				if strings.HasPrefix(id.String(), prefix) {
					found = append(found, id.String())
				}
			}
			return isComplete
		}
		if isComplete := search(); !isComplete && len(found) == 0 {
			if err := r.fetch(ctx, Tip{Commit: tip, Object: tip}, fullDepth); err != nil {
				return err
			}
			search()
		}
		return r.objects.ctx.Err()
	})
	slices.Sort(found)
	return found, err
}

// Between returns the commits between base and tip, newest first, by their first parents. There are none if the recent
// history of tip does not lead to base that way.
func (s *Store) Between(ctx context.Context, spec Spec, base, tip string) (found []string, err error) {
	err = s.withRepository(ctx, "fetch", spec, func(ctx context.Context, r *repository) error {
		_, err := r.ensure(ctx, Tip{Commit: tip, Object: tip})
		var line []string
		for id := tip; len(line) < s.limits.History; line = append(line, id) {
			c, unread := readCommit(r.objects, plumbing.NewHash(id))
			if unread != nil || len(c.parents) == 0 {
				break
			}
			if id = c.parents[0].String(); id == base {
				found = line
				break
			}
		}
		return err
	})
	return found, err
}
