package manifest

import (
	"testing"
)

func TestOnlyANameOrALabelSelectsANodeOutsideThePool(t *testing.T) {
	facts := &Facts{
		ID: "n-1", Hostname: "vps", Worker: true, Platform: "linux/amd64", OutsidePool: true,
		Labels: map[string]string{"zone": "edge"}, EngineLabels: map[string]string{"disk": "ssd"},
	}
	for text, want := range map[string]bool{
		"node.hostname==vps": true, "node.id==n-1": true, "node.labels.zone==edge": true, "node.hostname in nas|vps": true,
		"node.hostname==nas": false, "node.hostname!=nas": false, "node.labels.zone!=home": false, "node.role==worker": false,
		"engine.labels.disk==ssd": false, "node.platform.os==linux": false,
	} {
		constraints, err := ParseConstraints([]string{text})
		if got := new(Service).Allows("vps", facts, constraints); err != nil || got != want {
			t.Errorf("%s: got %t (%v)", text, got, err)
		}
	}
	if new(Service).Allows("vps", facts, nil) || !(&Service{Node: "vps"}).Allows("vps", facts, nil) {
		t.Error("without constraints, only a listed stack may run there")
	}
}
