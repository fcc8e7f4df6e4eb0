package reach

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestGeneratedNamesHideNoPublicHost(t *testing.T) {
	for _, c := range []struct {
		stack, project, service, name string
		aliases                       []string
		isLocal                       bool
	}{
		{stack: "tv", service: "plex", name: "plex.tv"},
		{stack: "nas-tv", project: "tv", service: "plex", name: "plex.tv"},
		{stack: "tv", service: "plex", name: "plex", isLocal: true},
		{stack: "tv", service: "plex", name: "plex.tv", aliases: []string{"plex.tv"}, isLocal: true},
		{stack: "tv", service: "sonarr", name: "sonarr.tv", isLocal: true},
		{stack: "shop", service: "web", name: "web.shop", isLocal: true}, // .shop is a public suffix too
	} {
		spec := &manifest.Service{
			Name: c.service, Project: c.project, Networks: []manifest.Attachment{{Network: "net", Aliases: c.aliases}},
		}
		s := endpoints.Service{Service: &state.Service{}, Key: c.stack + "/" + c.service, Manifest: spec}
		task := endpoints.Task{Task: &state.Task{Stack: c.stack, Service: c.service}, Manifest: spec}
		current := New(Config{Node: "n1"}).serviceRecords(s, network.VirtualIP{Network: "net"})
		for _, r := range append(current[:1], legacyRecords([]endpoints.Task{task}, "net")...) {
			if all := slices.Concat(r.Names, r.Derived); slices.Contains(all, c.name) != c.isLocal {
				t.Errorf("%+v: the names are %v", c, all)
			}
		}
	}
}
