package settings

import (
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// This file reads nodes:, which lists the stacks of each machine.

// Limits of nodes:.
const (
	maxNodeName = 64
	maxListings = 5000
	maxPatterns = 500 // each is compared with every directory
)

// nodeEntry holds the stacks and variables of one machine.
type nodeEntry struct {
	Stacks []Listing                  `yaml:"stacks" doc:"Stacks that run only on this node, as under Docker. Each is a directory, a pattern such as hosts/nas/*, or a mapping."`
	Vars   map[string]yamlfile.Scalar `yaml:"vars" doc:"Variables for the stacks of this node. They override the top-level and cluster variables."`
}

// Listing is an item of a node's stacks.
type Listing struct {
	Path  string   `yaml:"path" doc:"Directory of the stack, relative to gitops.yaml."`
	Name  string   `yaml:"name" doc:"Second name for a stack whose name another machine uses. Its networks, volumes and containers keep their names. Without path, it selects an entry under stacks."`
	Files []string `yaml:"files" doc:"Compose files in merge order, relative to path, if this machine has its own."`

	Node string `yaml:"-"`
	Line int    `yaml:"-"`
}

// ShortForm implements [yamlfile.Shorthand].
func (Listing) ShortForm() string { return "a path" }

// UnmarshalYAML accepts a path in place of the mapping.
func (l *Listing) UnmarshalYAML(n *yaml.Node) error {
	type mapping Listing
	l.Line = n.Line
	if n = yamlfile.Deref(n); n.Kind == yaml.ScalarNode {
		l.Path = n.Value
		return nil
	}
	return n.Decode((*mapping)(l))
}

// IsPattern reports whether the path has wildcards.
func (l Listing) IsPattern() bool { return strings.ContainsAny(l.Path, `*?[\`) }

// IsSingle reports whether the listing describes one stack. Otherwise it selects all stacks in or below its path.
func (l Listing) IsSingle() bool { return l.Name != "" || len(l.Files) > 0 }

// Listings returns the items of all nodes in the order of the file, with clean paths.
func (s *File) Listings() (all []Listing) {
	for _, node := range slices.Sorted(maps.Keys(s.Nodes)) {
		for _, l := range s.Nodes[node].Stacks {
			l.Node = node
			if l.Path != "" {
				l.Path = path.Clean(l.Path)
			}
			all = append(all, l)
		}
	}
	slices.SortStableFunc(all, func(a, b Listing) int { return a.Line - b.Line })
	return all
}

// IsSecondName reports whether a listing gives a stack this name.
func (s *File) IsSecondName(name string) bool {
	for _, node := range s.Nodes {
		if slices.ContainsFunc(node.Stacks, func(l Listing) bool { return l.Path != "" && l.Name == name }) {
			return true
		}
	}
	return false
}

// NodeLine returns the line of a node's entry, or of the key at a path below it. It returns 0 if that is absent.
func (s *File) NodeLine(keys ...string) int {
	key, value := yamlfile.Entry(s.root, "nodes")
	for _, name := range keys {
		key, value = yamlfile.Entry(value, name)
	}
	if key == nil {
		return 0
	}
	return key.Line
}

// WithSettings returns the entry with the keys that another one sets.
func (e *Stack) WithSettings(other Stack) Stack {
	out := *e
	for field, value := range reflect.ValueOf(other).Fields() {
		if !value.IsZero() {
			reflect.ValueOf(&out).Elem().FieldByIndex(field.Index).Set(value)
		}
	}
	return out
}

// IsNodeName reports whether a node can have a name.
func IsNodeName(name string) bool {
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	return name != "" && len(name) <= maxNodeName && !strings.ContainsFunc(name, isUnprintable)
}

func (s *File) validateNodes() (out []*diag.Fault) {
	fail := func(line int, format string, args ...any) {
		out = append(out, diag.Faultf(line, "settings-value", "nodes: "+format, args...))
	}
	for _, node := range slices.Sorted(maps.Keys(s.Nodes)) {
		if !IsNodeName(node) {
			fail(s.NodeLine(node), "invalid node name %.80q; use the name that `gitopsctl node ls` shows", node)
		}
	}
	listings := s.Listings()
	if len(listings) > maxListings {
		fail(s.NodeLine(), "%d stacks are listed, more than the limit of %d; use patterns", len(listings), maxListings)
		return out
	}
	patterns := 0
	firstLines := map[string]int{}
	for _, l := range listings {
		_, patternErr := path.Match(l.Path, "x")
		switch {
		case l.Path == "" && (l.Name == "" || len(l.Files) > 0):
			fail(l.Line, "a stack of node %s has no path; set it, such as hosts/%[1]s/*", l.Node)
		case path.IsAbs(l.Path):
			fail(l.Line, "path %q is absolute; write it relative to %s", l.Path, FileName)
		case patternErr != nil:
			fail(l.Line, "invalid pattern %q; escape [ and \\ with \\", l.Path)
		case strings.Contains(l.Path, "**"):
			fail(l.Line, "pattern %q has **; list the directory itself, which includes all stacks below it", l.Path)
		case l.IsPattern() && l.IsSingle():
			fail(l.Line, "pattern %q cannot have a name or files; list that stack's directory separately", l.Path)
		case l.Name != "" && !IsStackName(l.Name):
			fail(l.Line, "invalid stack name %.80q; use at most %d lowercase letters, digits, - and _, "+
				"starting with a letter or digit", l.Name, MaxNameLength)
		case l.Name != "" && firstLines[l.Name] > 0:
			fail(l.Line, "the name %s is already used on line %d; choose another", l.Name, firstLines[l.Name])
		case l.Path == "" && !s.declares(l.Name):
			fail(l.Line, "no entry under stacks: declares stack %s; add its path here", l.Name)
		}
		firstLines[l.Name] = l.Line
		if l.IsPattern() {
			patterns++
		}
	}
	if patterns > maxPatterns {
		fail(s.NodeLine(), "there are %d patterns, more than the limit of %d; list directories", patterns, maxPatterns)
	}
	return out
}

func (s *File) declares(name string) bool {
	return slices.ContainsFunc(s.Stacks, func(e Stack) bool { return e.Name == name && e.HasLocation() })
}
