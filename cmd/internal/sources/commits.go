package sources

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// commitsTimeout bounds the wait for the leader, and for a fetch that holds the repository's lock.
const commitsTimeout = 5 * time.Second

const fetchPoll = 100 * time.Millisecond

// CommitsRoute serves [api.ListCommits] from the leader's copy of the repository.
func (s *Sources) CommitsRoute(host feature.Host) api.Route {
	serve := func(ctx context.Context, _ api.StackQuery, source state.Source, history api.StackHistory) ([]api.CommitInfo, error) {
		var ids []string
		for _, outcome := range history.Outcomes {
			ids = append(ids, outcome.Revision.Commit)
		}
		summaries, err := s.store.Summaries(ctx, fetchedSpec(source), ids)
		commits := make([]api.CommitInfo, len(summaries))
		for i, summary := range summaries {
			commits[i] = api.CommitInfo(summary)
		}
		return commits, err
	}
	return leaderRoute(host, api.ListCommits, func(q api.StackQuery) string { return q.Stack }, serve)
}

// DescribeCommit returns the subject, author and web address of a commit, as far as they are known.
func (s *Sources) DescribeCommit(
	ctx context.Context, host feature.Host, source state.Source, commit string,
) (info api.CommitInfo, link string) {
	ctx, cancel := context.WithTimeout(ctx, commitsTimeout)
	defer cancel()
	found, err := s.awaitSummary(ctx, source, commit)
	if err != nil {
		host.Logger.Debug("failed to read a commit", "source", source.Name, "commit", commit, "err", err)
	}
	return api.CommitInfo(found), linksOf(host, source).Commit(commit)
}

// awaitSummary starts no fetch, but waits for the first one of a new leader. It returns the zero value for a commit
// that a current copy of the repository lacks.
func (s *Sources) awaitSummary(ctx context.Context, source state.Source, commit string) (git.Summary, error) {
	for spec := fetchedSpec(source); ; {
		found, err := s.store.Summaries(ctx, spec, []string{commit, source.Seen.Commit})
		if len(found) > 0 && found[0].Commit == commit {
			return found[0], nil
		} else if len(found) > 0 || err != nil {
			return git.Summary{}, err
		}
		if !ctxtime.Sleep(ctx, fetchPoll) {
			return git.Summary{}, ctx.Err()
		}
	}
}

// FindAncestors implements [admission.AncestorFinder].
func (s *Sources) FindAncestors(
	ctx context.Context, src admission.Source, tip, name string,
) (found []manifest.Revision, _ error) {
	tagName, prefix, hasBoth := strings.Cut(name, "@") // as in tables
	if hasBoth = hasBoth && commitPrefix.MatchString(prefix); !hasBoth {
		tagName, prefix = name, name
	}
	wanted := git.Tip{Commit: prefix}
	if !fullCommit.MatchString(name) {
		switch tag, err := s.store.Resolve(ctx, withRef(spec(src), "", tagName)); {
		case err == nil && (!hasBoth || strings.HasPrefix(tag.Commit, prefix)):
			wanted = tag
		case err != nil && !errors.Is(err, git.RefNotFound) && !commitPrefix.MatchString(prefix):
			return nil, err
		}
	}
	if !commitPrefix.MatchString(wanted.Commit) {
		return nil, nil
	}
	commits, err := s.store.FindAncestors(ctx, spec(src), tip, wanted.Commit)
	for _, commit := range commits {
		found = append(found, manifest.Revision{Ref: wanted.Ref, Commit: commit})
	}
	return found, err
}
