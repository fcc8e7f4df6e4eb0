package manifest_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// parseReleases reads releases that are written as STACK:RELEASE:CHART:DATA,DATA and separated by spaces. Data that starts
// with / is a host path.
func parseReleases(text string) map[string]*manifest.GeneratedMemory {
	out := map[string]*manifest.GeneratedMemory{}
	for _, release := range strings.Fields(text) {
		f := strings.Split(release, ":")
		if out[f[0]] == nil {
			out[f[0]] = &manifest.GeneratedMemory{States: map[string]json.RawMessage{}, Releases: map[string]manifest.GeneratedRelease{}}
		}
		r := manifest.GeneratedRelease{Chart: f[2], HasValues: true, Lineage: f[0] + ":" + f[1]}
		for _, name := range strings.Split(f[3], ",") {
			kind := manifest.MountVolume
			if strings.HasPrefix(name, "/") {
				kind = manifest.MountBind
			}
			r.Data = append(r.Data, manifest.DataKey(kind, name))
		}
		out[f[0]].Releases[f[1]], out[f[0]].States[f[1]] = r, json.RawMessage(r.Lineage)
	}
	return out
}

func TestFollowGeneratedValues(t *testing.T) {
	for _, c := range []struct{ name, stored, next, want string }{
		{"unchanged", "s:a:pg:db", "s:a:pg:db", ""},
		{"renamed release", "s:a:pg:db", "s:b:pg:db", "s:a"},
		{"renamed stack", "t:a:pg:db", "s:a:pg:db", "t:a"},
		{"moved between two stacks", "t:a:pg:db", "s:a:pg:db t:other:web:files", "t:a"},
		{"moved and renamed", "t:a:pg:db", "s:b:pg:db t:other:web:files", "approval"},
		{"other data", "s:a:pg:db", "s:b:pg:files", ""},
		{"other chart", "s:a:pg:db", "s:b:maria:db", "approval"},
		{"other chart on deleted data", "s:a:pg:deleted", "s:b:maria:deleted", ""},
		{"two predecessors", "s:a:pg:db s:b:pg:files", "s:c:pg:db,files", "approval"},
		{"own data and that of another", "s:a:pg:db s:b:pg:files", "s:a:pg:db,files", "approval"},
		{"a second user of a volume", "s:a:pg:db", "s:a:pg:db s:b:pg:db", ""},
		{"a second user of a host path", "t:a:arr:/media", "s:b:arr:/media t:a:arr:/media", ""},
		{"the other user leaves", "s:a:arr:db,/media s:b:arr:files,/media", "s:a:arr:db,/media", ""},
		{"the closer of two", "s:a:arr:db,/media s:b:arr:files,/media", "s:c:arr:files,/media", "s:b"},
	} {
		stored := manifest.GeneratedStore{
			Memories: parseReleases(c.stored), Data: map[string]bool{"volume:db": true, "volume:files": true, "bind:/media": true},
		}
		next, got := parseReleases(c.next), ""
		var stacks []string
		for stack := range next {
			stacks = append(stacks, stack)
		}
		for _, s := range stored.Follow("s", next["s"].Releases, stacks) {
			if s.Inherit != nil {
				got += string(s.Inherit.State)
			}
			if s.Problem.Rule == manifest.RuleGeneratedLost {
				got += "approval"
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
