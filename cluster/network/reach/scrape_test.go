package reach

import (
	"fmt"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyUnprotectedScrapePortsAreExposed(t *testing.T) {
	for name, c := range map[string]struct {
		peer    state.Node
		network state.Network
		allow   *manifest.Allow
		want    string
	}{
		"plain":             {want: "[10.1.0.2]:9100"},
		"restricted worker": {peer: state.Node{Restricted: true}},
		"internal network":  {network: state.Network{Internal: true}},
		"network policy":    {allow: &manifest.Allow{Ingress: &manifest.AllowList{}}},
	} {
		s := statetest.New()
		command, err := state.Encode(state.Command{Items: []state.Item{
			{state.Set("n1", state.Node{}), state.Set("n2", c.peer), state.Set("net", c.network)},
		}})
		if err == nil {
			_, err = s.Apply(1, 1, command)
		}
		if err != nil {
			t.Fatal(err)
		}
		spec := &manifest.Service{
			Labels:   map[string]string{"prometheus.io/scrape": "true", "prometheus.io/port": "9100"},
			Networks: []manifest.Attachment{{Network: "net"}}, Containers: []manifest.Container{{}}, Allow: c.allow,
		}
		task := endpoints.Task{Task: &state.Task{Node: "n1", Addrs: map[string]string{"net": "10.1.0.2"}}, Manifest: spec}
		exposed, _ := scrapedServices(s.View(), []endpoints.Service{{Tasks: []endpoints.Task{task}}}, "n1")
		got := ""
		for _, e := range exposed {
			got += fmt.Sprintf("%v:%d", e.Backends, e.Ports[0].Target)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
