package change

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyServicesOfOneMachineHandOver(t *testing.T) {
	for name, c := range map[string]struct {
		edit          func(*manifest.Service)
		spansMachines bool
	}{
		"a port":           {edit: func(s *manifest.Service) { s.Ports = manifest.Ports{{Published: 80, Target: 80}} }},
		"a fixed address":  {edit: func(s *manifest.Service) { s.Networks[0].IPv4 = "172.20.0.2" }},
		"the host network": {edit: func(s *manifest.Service) { s.NetworkMode = "host" }},
		"a device":         {edit: func(s *manifest.Service) { s.Main().Devices = []manifest.Device{{Source: "/dev/dri"}} }},
		"the same service": {edit: func(s *manifest.Service) { s.Name = "web" }},
		"a MAC address":    {func(s *manifest.Service) { s.Networks[0].MAC = "02:00:00:00:00:01" }, true},
	} {
		service := func(name, node string) *manifest.Service {
			s := &manifest.Service{Name: name, Node: node, Containers: []manifest.Container{{Image: "app"}}}
			s.Networks = []manifest.Attachment{{Network: "front"}}
			c.edit(s)
			return s
		}
		for node, want := range map[string]bool{"nas": true, "": true, "vps": c.spansMachines} {
			if got := linkSpecs(service("old", "nas"), service("new", node)).needsStop(statetest.New().View()); got != want {
				t.Errorf("%s from nas to %q: the old service must stop: %v, want %v", name, node, got, want)
			}
		}
	}
}
