package manifest_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var edge = manifest.Facts{
	ID: "N7", Hostname: "Edge-7", Addr: "192.0.2.7", Worker: true, Platform: "linux/arm64/v8",
	Labels: map[string]string{"Zone": "West", "empty": ""}, EngineLabels: map[string]string{"os": "debian 12"},
}

// The cases are those of Swarm's documentation and of its behaviour, as notes on Swarm's semantics have it.
func TestConstraintMatches(t *testing.T) {
	for text, want := range map[string]bool{
		"node.id==n7":                      true,
		"NODE.ID == N7":                    true,
		"node.id!=n7":                      false,
		" node.hostname ==edge-7 ":         true,
		"node.hostname==edge":              false,
		"node.ip==192.0.2.7":               true,
		"node.ip==::ffff:192.0.2.7":        true,
		"node.ip!=192.0.2.8":               true,
		"node.ip==192.0.2.0/24":            true,
		"node.ip==192.0.2.9/24":            true,
		"node.ip!=192.0.2.0/24":            false,
		"node.ip==2001:db8::/32":           false,
		"node.role==worker":                true,
		"node.role!=Manager":               true,
		"node.role==manager":               false,
		"node.platform.os==Linux":          true,
		"node.platform.arch==aarch64":      true,
		"node.platform.arch==arm64":        true,
		"node.platform.arch!=x86_64":       true,
		"node.labels.Zone==west":           true,
		"Node.Labels.Zone==WEST":           true,
		"node.labels.zone==west":           false, // names of labels are case-sensitive
		"node.labels.zone!=west":           true,  // a label that is missing is ""
		"node.labels.empty!=x":             true,
		"engine.labels.os==debian 12":      true,
		"engine.labels.Zone==west":         false,
		"node.labels.a.b-c_d!=[a-b]+(n|b)": true, // no pattern, just letters
	} {
		c, err := manifest.ParseConstraint(text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if got := c.Match(&edge); got != want {
			t.Errorf("%s: %v, want %v", text, got, want)
		}
	}
}

func TestConstraintWithoutFacts(t *testing.T) {
	for text, want := range map[string]bool{
		"node.ip==0.0.0.0/0": false, "node.ip!=0.0.0.0/0": true, "node.role==manager": true, "node.platform.arch!=amd64": true, "node.labels.x!=y": true,
	} {
		c, err := manifest.ParseConstraint(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Match(&manifest.Facts{}); got != want {
			t.Errorf("%s: %v, want %v", text, got, want)
		}
	}
}

func TestConstraintRefused(t *testing.T) {
	for text, want := range map[string]string{
		"":                     "use ATTRIBUTE==VALUE",
		"node.labels.a":        "use ATTRIBUTE==VALUE",
		"node.labels.a=b":      "use ATTRIBUTE==VALUE",
		"node.labels.a>5":      "use ATTRIBUTE==VALUE",
		"==x":                  "unknown node attribute",
		"node==x":              "unknown node attribute",
		"node.labels.==x":      "unknown node attribute",
		"node.lables.a==x":     "unknown node attribute",
		"node.labels.a b==x":   "unknown node attribute",
		"node.labels.a/b==x":   "unknown node attribute",
		"node.labels.a!=x==y":  "unknown node attribute",
		"node.labels.a==":      "has no value",
		"node.labels.a== ":     "has no value",
		"node.labels.a==x,y":   "can't be one",
		"node.labels.a==x==y":  "can't be one",
		"node.labels.a==ü":     "can't be one",
		"node.ip==10.0.0.":     "neither an IP address nor a network",
		"node.ip==10.0.0.0/33": "neither an IP address nor a network",
		"node.role==server":    "unknown role",
	} {
		c, err := manifest.ParseConstraint(text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want an error with %q", text, c, err, want)
		}
	}
}

func TestSpread(t *testing.T) {
	for text, want := range map[string]string{"node.labels.Zone": "West", "Node.Labels.zone": "", "engine.labels.os": "debian 12"} {
		s, err := manifest.ParseSpread(text)
		if err != nil || s.Branch(&edge) != want {
			t.Errorf("%s: %q, %v; want %q", text, s.Branch(&edge), err, want)
		}
	}
	for _, text := range []string{"", "zone", "node.labels.", "node.id", "node.labels.a==b"} {
		if _, err := manifest.ParseSpread(text); err == nil || !strings.Contains(err.Error(), "use node.labels.NAME") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// What is read once reads the same again from what it writes, and a constraint and its opposite never agree about a node.
func FuzzConstraint(f *testing.F) {
	for _, s := range []string{"node.id==a", "node.ip!=10.0.0.0/8", "engine.labels.X == y z", "node.role==manager", "node.ip==::ffff:0:0/97", "node.labels.==", "!="} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		c, err := manifest.ParseConstraint(text)
		if err != nil {
			return
		}
		again, err := manifest.ParseConstraint(c.String())
		if err != nil || again != c {
			t.Fatalf("%q reads as %q, and that as %q, %v", text, c, again, err)
		}
		is, not := c.String(), strings.Replace(c.String(), "!=", "==", 1)
		if not == is {
			not = strings.Replace(is, "==", "!=", 1)
		}
		opposite, err := manifest.ParseConstraint(not)
		if err != nil {
			t.Fatalf("%q can be read, %q can't: %v", is, not, err)
		}
		for _, facts := range []*manifest.Facts{&edge, {}} {
			if c.Match(facts) == opposite.Match(facts) {
				t.Fatalf("%q and %q say the same of %+v", is, not, facts)
			}
		}
	})
}
