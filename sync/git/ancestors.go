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
