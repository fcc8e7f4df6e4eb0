package compose

import (
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// weigh measures a node with its aliases and variables expanded.
func (u *unit) weigh(n *yaml.Node) diag.Weight {
	n = yamlfile.Deref(n)
	if len(n.Content) == 0 {
		// A bare name, as in environment: [NAME], takes the value of that variable.
		text := u.text(n)
		return diag.Weight{Values: 1, Bytes: max(len(n.Value), len(text)) + len(u.vars.Values[text])}
	}
	w, known := u.weights[n]
	if !known {
		w.Values = 1
		for i, child := range n.Content {
			yamlfile.AddChildWeight(&w, n, i, u.weigh(child))
		}
		for _, key := range []string{"command", "entrypoint"} {
			if command := yamlfile.Child(n, key); command != nil {
				w.Bytes += splitCost(len(u.text(command)))
			}
		}
		if steps := yamlfile.Child(n, preStartKey); steps != nil { // each inherits the rest of the service
			own, copies := u.weigh(steps), min(len(yamlfile.Items(steps)), maxSteps)
			w.Values += copies * max(w.Values-own.Values, 0)
			w.Bytes += copies * max(w.Bytes-own.Bytes, 0)
		}
		u.weights[n] = w
	}
	return w
}

// splitCost is the weight of splitting a command string into words. The library appends to each word
// one character at a time, which takes quadratic time.
func splitCost(length int) int { return length * (16 + length/256) }

// textSize is a lower bound of the bytes that a node takes in a service definition.
func (u *unit) textSize(n *yaml.Node) int {
	if n = yamlfile.Deref(n); n == nil {
		return 0
	}
	size := len(u.text(n)) + len(`"",`)
	for _, c := range n.Content {
		size += u.textSize(c)
	}
	return size
}

// checkServiceSize refuses an oversized service before the time is spent to render it.
func (s *scanner) checkServiceSize(u *unit, name, service *yaml.Node) {
	if steps := yamlfile.Items(yamlfile.Child(service, preStartKey)); len(steps) > maxSteps {
		s.Stop(u.pos(steps[maxSteps]), "pre_start has more than %d steps; combine them", maxSteps)
	}
	size := 0
	for _, key := range []string{"environment", "labels", "command", "entrypoint"} {
		size += u.textSize(yamlfile.Child(service, key))
	}
	if size > manifest.MaxServiceSize {
		s.Stop(u.pos(name), "service %s exceeds the limit of %s for a service definition; "+
			"move long values into mounted files", diag.Shorten(name.Value), manifest.Bytes(manifest.MaxServiceSize))
	}
}

// heaviest returns the innermost node that holds most of the file's weight.
func (u *unit) heaviest() *yaml.Node {
	half := u.weigh(u.root).Bytes / 2
	for n := u.root; ; {
		parent := n
		for _, child := range parent.Content {
			if u.weigh(child).Bytes > half {
				n = child
			}
		}
		if n == parent {
			return n
		}
	}
}
