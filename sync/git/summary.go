package git

import (
	"context"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
)

// Summary is the printable header of a commit.
type Summary struct {
	Commit  string
	Author  string
	Subject string
	Time    time.Time
}

// Summaries describes those of the commits that have been fetched for spec. It uses no network.
func (s *Store) Summaries(ctx context.Context, spec Spec, commits []string) (found []Summary, err error) {
	err = s.withRepository(ctx, "read commits of", spec, func(_ context.Context, repo *repository) error {
		for _, id := range commits {
			if !isHexID(id) || !repo.has(id) {
				continue
			}
			c, err := readCommit(repo.objects, plumbing.NewHash(id))
			if err != nil {
				return err
			}
			found = append(found, Summary{Commit: id, Author: c.author, Subject: c.subject, Time: c.when})
		}
		return nil
	})
	return found, err
}
