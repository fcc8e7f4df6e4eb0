package policy_test

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestTeamSettings(t *testing.T) {
	load := func(text string) (policy.Source, error) {
		return policy.LoadSource(fstest.MapFS{policy.SettingsFile: {Data: []byte(text)}})
	}
	src, err := load(`sources: {a: {quota: {tasks: 3, cpus: 1.5, memory: 1.5GiB}, ports: []}, "*": {nodes: [n1]}}`)
	if err != nil {
		t.Fatal(err)
	}
	a := src.Teams.Of("a#7")
	if a.Quota != (manifest.Quota{Tasks: 3, CPU: 15e8, Memory: 3 << 29}) || a.Ports == nil || a.Nodes != nil {
		t.Errorf("a preview of a has the limits %+v", a)
	}
	if other := src.Teams.Of("b"); len(other.Nodes) != 1 {
		t.Errorf("another source has the limits %+v", other)
	}
	for _, bad := range []string{
		"sources: {a: {quota: {tasks: 0}}}", "sources: {a: {quota: {memory: 512}}}", "sources: {a: {quota: {cpus: -1}}}",
		"sources: {a: {quota: {disk: 1G}}}", `sources: {a: {hosts: ["*example.com"]}}`, "sources: {a: {ports: [90-80]}}",
		"sources: {a: {nodes: [team=a]}}", `sources: {"a#1": {}}`, "prices: {cpu: .nan}", "prices: {cpu: NaN}",
	} {
		if _, err := load("\n" + bad); err == nil || !strings.HasPrefix(err.Error(), "policy.yaml:2: ") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
