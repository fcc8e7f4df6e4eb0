package sources

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/sync/git"
)

// commitsTimeout bounds the wait for the leader, and for a fetch that holds the repository's lock.
const commitsTimeout = 5 * time.Second

// CommitsRoute serves [api.ListCommits] from the leader's copy of the repository.
func (s *Sources) CommitsRoute(host feature.Host) api.Route {
	return api.ListCommits.Handle(func(ctx context.Context, r api.Reader, q api.StackQuery) ([]api.CommitInfo, error) {
		history, err := r.History(q.Stack)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, commitsTimeout)
		defer cancel()
		if leader, _ := host.Fresh.Voters(); leader != "" && leader != host.ID && host.Peers.CanForward(ctx) {
			client, err := host.Peers.Client(leader)
			if err != nil {
				return nil, err
			}
			return api.ListCommits.Call(ctx, client, q)
		}
		var ids []string
		for _, outcome := range history.Outcomes {
			ids = append(ids, outcome.Revision.Commit)
		}
		stack, _ := host.View().Stacks.Get(q.Stack)
		source, _ := host.View().Sources.Get(stack.Value.Source)
		summaries, err := s.store.Summaries(ctx, git.Spec{Name: source.Value.Name, URL: source.Value.URL}, ids)
		commits := make([]api.CommitInfo, len(summaries))
		for i, summary := range summaries {
			commits[i] = api.CommitInfo(summary)
		}
		return commits, err
	})
}
