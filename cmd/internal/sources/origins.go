package sources

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stackOrigins holds the positions in a stack's newest rendering. They are not replicated, because a commit that only
// moves lines changes no release.
type stackOrigins struct {
	commit     string
	positions  map[string]manifest.Pos // shared with the render cache
	submodules []string
}

// rememberOrigins keeps the earlier positions of a stack that no longer renders.
func (s *Sources) rememberOrigins(b *manifest.Bundle, submodules []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := make(map[string]stackOrigins, len(b.Found))
	for _, found := range b.Found {
		next[found.Name] = s.origins[b.Source][found.Name]
	}
	for i := range b.Stacks {
		next[b.Stacks[i].Name] = stackOrigins{b.Revision.Commit, b.Stacks[i].Origins, submodules}
	}
	if s.origins == nil {
		s.origins, s.files = map[string]map[string]stackOrigins{}, map[string]map[string]stackFiles{}
	}
	s.origins[b.Source], s.files[b.Source] = next, filesOf(b)
}

// OriginRoute serves [api.GetServiceOrigin] from the leader's renderings.
func (s *Sources) OriginRoute(host feature.Host) api.Route {
	serve := func(_ context.Context, q api.ServiceQuery, source state.Source, _ api.StackHistory) (api.ServiceOrigin, error) {
		s.mu.Lock()
		known := s.origins[source.Name][q.Stack]
		s.mu.Unlock()
		pos, ok := known.positions[q.Service]
		if !ok {
			return api.ServiceOrigin{}, nil
		}
		origin := api.ServiceOrigin{Pos: pos, Commit: known.commit}
		// A forge has no page for a file of a submodule.
		if !slices.ContainsFunc(known.submodules, func(dir string) bool { return strings.HasPrefix(pos.File, dir+"/") }) {
			origin.URL = linksOf(host, source).File(known.commit, pos.File, pos.Line)
		}
		return origin, nil
	}
	return leaderRoute(host, api.GetServiceOrigin, func(q api.ServiceQuery) string { return q.Stack }, serve)
}

func linksOf(host feature.Host, source state.Source) forge.Links {
	src, _ := forge.OpenSource(host.Secrets, source) // without its settings, only public forges are recognized
	src.URL = source.URL
	return forge.LinksOf(src)
}
