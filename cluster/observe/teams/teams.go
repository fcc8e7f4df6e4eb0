// Package teams reports what each source consumes, and what sources share or hold beyond their limits.
// Admission and the scheduler enforce the limits, with package team.
package teams

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// VolumeSizes measures the volumes that a caller sees.
type VolumeSizes func(context.Context, api.Reader, api.StackQuery) ([]api.VolumeSize, error)

type node struct {
	feature.Host
	volumeSizes VolumeSizes

	mu       sync.Mutex
	noticed  []api.Notice
	noticeAt uint64 // the log index of noticed
}

// New returns the feature.
func New(host feature.Host, volumeSizes VolumeSizes) feature.Feature {
	n := &node{Host: host, volumeSizes: volumeSizes}
	return feature.Feature{
		Routes:  []api.Route{api.GetSourceUsage.Handle(n.serveUsage), api.ListTaskLoads.Handle(n.serveLoads)},
		Notices: n.notices,
	}
}

func (n *node) notices(v *state.View) []api.Notice {
	n.mu.Lock()
	defer n.mu.Unlock()
	if v.Index != n.noticeAt {
		n.noticed, n.noticeAt = slices.Concat(sharedCredentials(v), exceededLimits(v), unusedEntries(v)), v.Index
	}
	return slices.Clone(n.noticed)
}

// sharedCredentials points out the secrets and logins without a scope that several sources use.
func sharedCredentials(v *state.View) (out []api.Notice) {
	if v.Sources.Len() < 2 {
		return nil
	}
	teams, _ := team.Published.Get(v, "")
	hasLogins := len(api.Registries(v)) > 0
	users := map[string][]string{} // sources by credential
	add := func(credential, source string) {
		if !slices.Contains(users[credential], source) {
			users[credential] = append(users[credential], source)
		}
	}
	for name, e := range v.Stacks.All() {
		if e.Value.Applied == nil {
			continue
		}
		source := team.Of(e.Value.Source)
		release, _ := v.Releases.Get(e.Value.Applied.Release)
		for _, s := range release.Value.Stack.Secrets {
			if !slices.Contains(teams.Value.Of(source).Secrets, s.Name) && v.Secrets.Ref(s.Name) != nil {
				add("secret "+s.Name, source)
			}
		}
		if hasLogins {
			for _, registry := range clusterLoginsOf(v, team.Scope{Source: source, Stack: name}, &release.Value) {
				add("the cluster's login for "+registry, source)
			}
		}
	}
	for _, credential := range state.Keys(users) {
		if sources := users[credential]; len(sources) > 1 {
			slices.Sort(sources)
			out = append(out, api.Notice{
				Reason: state.Reason{
					ID: catalog.TeamShared, Message: credential + " is used by the sources " + state.ListSome(sources),
				},
				Severity: api.SeverityInfo, Action: "give each source its own with --source",
			})
		}
	}
	return out
}

// clusterLoginsOf returns the registries for which a release uses the login that all sources have.
func clusterLoginsOf(v *state.View, user team.Scope, release *state.Release) (out []string) {
	for _, hash := range release.Services {
		spec, _ := v.Specs.Get(hash)
		for i := range spec.Value.Service.Containers {
			registry := sealedvalues.RegistryOf(spec.Value.Service.Containers[i].Image)
			if _, scope, ok := sealedvalues.FindLogin(v, registry, user); ok && scope == (team.Scope{}) {
				out = append(out, registry)
			}
		}
	}
	return out
}

// unusedEntries reports limits that name no source, while there is a source that they may have been meant for.
func unusedEntries(v *state.View) (out []api.Notice) {
	teams, _ := team.Published.Get(v, "")
	var unlisted []string
	for name, e := range v.Sources.All() {
		if _, isListed := teams.Value.Sources[name]; !isListed && !e.Value.Policy && name == team.Of(name) {
			unlisted = append(unlisted, name)
		}
	}
	for _, name := range state.Keys(teams.Value.Sources) {
		if len(unlisted) > 0 && name != team.Others && v.Sources.Ref(name) == nil {
			out = append(out, api.Notice{
				Reason: state.Reason{ID: catalog.TeamNoSource, Message: fmt.Sprintf(
					"policy.yaml has limits for source %s, which does not exist, and no entry for %s",
					name, state.ListSome(unlisted))},
				Action: "correct the name, or add the source",
			})
		}
	}
	return out
}

// exceededLimits reports what keeps running although its source's limits no longer allow it.
func exceededLimits(v *state.View) (out []api.Notice) {
	teams, _ := team.Published.Get(v, "")
	if len(teams.Value.Sources) == 0 {
		return nil
	}
	nodes := nodes.TeamNodes(v)
	for source := range v.Sources.All() {
		limits := teams.Value.Of(source)
		if source != team.Of(source) || limits.Quota == (manifest.Quota{}) {
			continue
		}
		if taken := team.Total(limits.Holdings(v, source, nodes), ""); taken.Exceeds(limits.Quota) {
			out = append(out, api.Notice{
				Reason: state.Reason{ID: catalog.TeamOverQuota, Message: "source " + source + " is over its quota and cannot grow"},
				Action: "run `gitopsctl usage`",
			})
		}
	}
	byID, seen := map[string]team.Node{}, map[string]bool{}
	for _, n := range nodes {
		byID[n.Facts.ID] = n
	}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		n, known := byID[t.Node]
		source, key := team.ScopeOfStack(v, t.Stack).Source, t.Key()+" "+t.Node
		if !known || seen[key] || !t.Ended.IsZero() || t.Desired == state.DesiredStop {
			continue
		}
		seen[key] = true
		if !teams.Value.Of(source).AllowsNode(n.Name, n.Facts) {
			out = append(out, api.Notice{
				Stack: t.Stack, Service: t.Service,
				Reason: state.Reason{ID: catalog.TeamMisplaced, Message: fmt.Sprintf(
					"%s runs on node %s, which source %s may not use", t.Key(), n.Name, source)},
				Action: "run `gitopsctl restart " + t.Key() + "`, or `gitopsctl volume move` if it has local data",
			})
		}
	}
	return out
}
