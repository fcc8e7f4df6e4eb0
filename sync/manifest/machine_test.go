package manifest

import "testing"

func TestCanSee(t *testing.T) {
	nas, vps, unlisted := Service{Node: "nas"}, Service{Node: "vps"}, Service{}
	pod := Service{Node: "vps", ClusterWide: true}
	for name, c := range map[string]struct {
		a, b            Service
		isOverlay, want bool
	}{
		"same machine":   {nas, nas, false, true},
		"other machine":  {nas, vps, false, false},
		"overlay":        {nas, vps, true, true},
		"unlisted":       {nas, unlisted, false, true},
		"both unlisted":  {unlisted, unlisted, false, true},
		"only placement": {nas, pod, false, true},
	} {
		there := CanSee(c.a.Machine(), c.b.Machine(), c.isOverlay)
		back := CanSee(c.b.Machine(), c.a.Machine(), c.isOverlay)
		if there != c.want || back != c.want {
			t.Errorf("%s: %v there and %v back, want %v", name, there, back, c.want)
		}
	}
}

func TestListingReplacesNoTask(t *testing.T) {
	before := Service{Name: "web", Containers: []Container{{Name: "web", Image: "web"}}}
	stack := Stack{Name: "vps-web", Project: "web", ClusterWide: true, Services: []Service{before}}
	stack.ListFor("vps")
	if effect, changes := Compare(&before, &stack.Services[0]); effect != InPlace || len(changes) != 3 {
		t.Errorf("effect %v of %v, want three changes in place", effect, changes)
	}
}
