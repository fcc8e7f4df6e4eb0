package state

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestIsPlain(t *testing.T) {
	for name, declare := range map[string]func(*manifest.Service){
		"":               func(*manifest.Service) {},
		"another format": func(s *manifest.Service) { s.ContainerFiles = "" },
		"replicas":       func(s *manifest.Service) { s.Replicas = 2 },
		"autoscaling":    func(s *manifest.Service) { s.Autoscale = &manifest.Autoscale{} },
		"standby":        func(s *manifest.Service) { s.Standby = &manifest.Standby{} },
		"exclusive":      func(s *manifest.Service) { s.Exclusive = true },
		"listing":        func(s *manifest.Service) { s.Node = "nas" },
		"constraint":     func(s *manifest.Service) { s.Placement.Constraints = []string{"node.role==manager"} },
		"preference":     func(s *manifest.Service) { s.Placement.Spread = []string{"node.labels.room"} },
		"rebalance":      func(s *manifest.Service) { s.Placement.Rebalance = true },
	} {
		spec := &manifest.Service{Replicas: 1, ContainerFiles: manifest.KeepFiles}
		declare(spec)
		if got := IsPlain(spec); got != (name == "") {
			t.Errorf("with %q: plain is %t", name, got)
		}
	}
}
