package compose

import (
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of one stack. Aliases, variables, include, extends and env_file all multiply their input, and
// compose-go has no limits, so the result is measured before it is built.
const (
	maxStackValues  = 100_000
	maxStackBytes   = 16 << 20
	maxStackRead    = 32 << 20 // bytes of parsed files, counted each time they are read
	maxExtendsDepth = 50
	maxProblems     = 500
)

// weight is the size of a YAML value after expansion.
type weight struct {
	values int
	bytes  int
	depth  int
}

// levelBytes is the cost of one level of nesting for each value below it.
const levelBytes = 8

// addChild adds the weight of parent.Content[i]. A key counts once for each value below it, because
// compose-go builds the full path of every value.
func (w *weight) addChild(parent *yaml.Node, i int, child weight) {
	prefix := levelBytes
	if parent.Kind == yaml.MappingNode && i%2 == 1 {
		prefix += len(target(parent.Content[i-1]).Value)
	}
	w.values += child.values
	w.bytes += child.bytes + prefix*child.values
	w.depth = max(w.depth, child.depth+1)
}

// weigh measures a node with its aliases and variables expanded.
func (u *unit) weigh(n *yaml.Node) weight {
	n = target(n)
	if len(n.Content) == 0 {
		// A bare name, as in environment: [NAME], takes the value of that variable.
		text := u.text(n)
		return weight{values: 1, bytes: max(len(n.Value), len(text)) + len(u.vars.values[text])}
	}
	w, known := u.weights[n]
	if !known {
		w.values = 1
		for i, child := range n.Content {
			w.addChild(n, i, u.weigh(child))
		}
		for _, key := range []string{"command", "entrypoint"} {
			if command := child(n, key); command != nil {
				w.bytes += splitCost(len(u.text(command)))
			}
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
	if n = target(n); n == nil {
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
	size := 0
	for _, key := range []string{"environment", "labels", "command", "entrypoint"} {
		size += u.textSize(child(service, key))
	}
	if size > manifest.MaxServiceSize {
		s.stop(u.pos(name), "service %s exceeds the limit of %s for a service definition; "+
			"move long values into mounted files", shorten(name.Value), manifest.Bytes(manifest.MaxServiceSize))
	}
}

// heaviest returns the innermost node that holds most of the file's weight.
func (u *unit) heaviest() *yaml.Node {
	half := u.weigh(u.root).bytes / 2
	for n := u.root; ; {
		parent := n
		for _, child := range parent.Content {
			if u.weigh(child).bytes > half {
				n = child
			}
		}
		if n == parent {
			return n
		}
	}
}

// charge adds to the size of the stack and reports whether rendering may continue.
func (s *scanner) charge(w weight, pos manifest.Pos) bool {
	if s.stopped() {
		return false
	}
	s.spent.values += w.values
	s.spent.bytes += w.bytes
	if s.spent.values > maxStackValues || s.spent.bytes > maxStackBytes {
		s.stop(pos, "the stack expands to more than %d values or %s; split it, or move long values into mounted files",
			maxStackValues, manifest.Bytes(maxStackBytes))
	}
	return !s.stopped()
}

// stop reports an exceeded limit and ends the rendering of the stack.
func (s *scanner) stop(pos manifest.Pos, format string, args ...any) {
	s.errorf("limit", pos, format, args...)
	s.exceeded = true
}

// stopped reports whether a limit was exceeded or the load was canceled.
func (s *scanner) stopped() bool { return s.exceeded || s.tree.canceled() != nil }
