package sources

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

// forgetTimeout limits the wait for a repository that is being read, because the leader waits too.
const forgetTimeout = time.Second

// setRepositories records the repositories in use. The caller holds mu.
func (s *Sources) setRepositories(list []admission.Source) {
	for _, old := range s.repositories {
		isUsed := slices.ContainsFunc(list, func(src admission.Source) bool { return src.URL == old.URL })
		s.hasUnused = s.hasUnused || !isUsed
	}
	s.repositories = nil
	for _, src := range list {
		s.repositories = append(s.repositories, fetchedSpec(src.Source))
	}
}

// forgetUnused deletes the Git objects of removed sources. It does so only after a removal, because the submodules
// of other sources may have to be fetched again. The caller holds mu.
func (s *Sources) forgetUnused() error {
	if !s.hasUnused {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), forgetTimeout)
	defer cancel()
	err := s.store.Forget(ctx, s.repositories)
	s.hasUnused = err != nil
	return err
}
