// Package fields reads the input of formats that are translated. It records which fields a reader has used, so that
// every other one gets a notice or is refused.
package fields

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// File is where nodes come from.
type File struct {
	Name   string
	Format string // its rules are FORMAT-field and FORMAT-ignored
	Report *diag.Reporter
	Asked  map[string]bool // collects the names of the fields that the reader looks for; may be nil
	// RefuseSealed reports a placeholder in a field that cannot pass it on. It may be nil.
	RefuseSealed func(placeholder, field string, pos manifest.Pos)
}

// Node is an object, a list or a text. A field that is absent is an empty node. The items of a list have its key.
type Node struct {
	Key              string
	Line             int
	Labels           []string
	IsObject, IsList bool
	Text             string
	Children         []*Node

	file             *File
	owner            string // key of the enclosing object
	isAbsent, isRead bool
	isSealed         bool // it was refused for a placeholder, which explains any other error
}

// Adopt returns a tree as the content of the file.
func (f *File) Adopt(root *Node) *Node {
	root.file = f
	for _, child := range root.Children {
		child.owner = root.Key
		if root.IsList {
			child.owner = root.owner
		}
		f.Adopt(child)
	}
	return root
}

// FromYAML converts a YAML or JSON value, without its nulls.
func FromYAML(key string, v *yaml.Node) *Node {
	v = yamlfile.Deref(v)
	n := &Node{Key: key, Line: v.Line, Text: v.Value, IsObject: v.Kind == yaml.MappingNode, IsList: v.Kind == yaml.SequenceNode}
	for _, pair := range yamlfile.Pairs(v) {
		if !yamlfile.IsNull(yamlfile.Deref(pair[1])) {
			n.Children = append(n.Children, FromYAML(pair[0].Value, pair[1]))
		}
	}
	for i := 0; n.IsList && i < len(v.Content); i++ {
		n.Children = append(n.Children, FromYAML(key, v.Content[i]))
	}
	return n
}

// Name returns the field's key after that of its object, as in update.canary.
func (n *Node) Name() string { return strings.TrimPrefix(n.owner+"."+n.Key, ".") }

// Pos returns the position of the field, or of its object if it is absent.
func (n *Node) Pos() manifest.Pos { return manifest.Pos{File: n.file.Name, Line: n.Line} }

// Exists reports whether the field is written.
func (n *Node) Exists() bool { return !n.isAbsent }

// Label returns the name of a block.
func (n *Node) Label() string {
	if len(n.Labels) != 1 {
		n.Refuse("needs one name in quotes before its {")
		return ""
	}
	return n.Plain(n.Labels[0])
}

// Refuse reports an error. The text continues a sentence that begins with the field's name.
func (n *Node) Refuse(format string, args ...any) {
	if !n.isSealed {
		n.file.Report.Errorf(n.file.Format+"-field", n.Pos(), "%s "+format, append([]any{n.Name()}, args...)...)
	}
	n.Ignore()
}

// Notice is like Refuse for a field that has no effect, or another one.
func (n *Node) Notice(format string, args ...any) {
	n.file.Report.Add(manifest.Notice, n.file.Format+"-ignored", n.Pos(), "", "%s "+format, append([]any{n.Name()}, args...)...)
}

// Ignore marks everything in a field as read.
func (n *Node) Ignore() {
	n.isRead = true
	for _, child := range n.Children {
		child.Ignore()
	}
}

func (n *Node) find(key string) (found []*Node) {
	if n.file.Asked != nil {
		n.file.Asked[strings.TrimPrefix(n.Key+"."+key, ".")] = true
	}
	if n.Exists() && !n.IsObject {
		n.Refuse("must be a block or an object")
		return nil
	}
	for _, child := range n.Children {
		if child.Key == key {
			child.isRead, found = true, append(found, child)
		}
	}
	return found
}

// Get returns a field that may occur once.
func (n *Node) Get(key string) *Node {
	found := n.find(key)
	if len(found) == 0 {
		return &Node{Key: key, Line: n.Line, file: n.file, owner: n.Key, isAbsent: true}
	}
	for _, other := range found[1:] {
		other.Refuse("is repeated; keep one")
	}
	return found[0]
}

// All returns each block with a key, or the items of a list.
func (n *Node) All(key string) (out []*Node) {
	for _, child := range n.find(key) {
		if !child.IsList {
			out = append(out, child)
			continue
		}
		for _, item := range child.Children {
			item.isRead, out = true, append(out, item)
		}
	}
	return out
}

// Entries returns the fields of the objects with a key, whose own keys are free.
func (n *Node) Entries(key string) (out []*Node) {
	for _, object := range n.All(key) {
		if object.Ignore(); !object.IsObject {
			object.Refuse("must be a block or an object")
		}
		for _, entry := range object.Children {
			entry.Plain(entry.Key)
		}
		out = append(out, object.Children...)
	}
	return out
}

// Plain returns a text that comes from the field, and refuses it if it has the placeholder of a sealed value.
func (n *Node) Plain(text string) string {
	if found := manifest.Placeholders(text); len(found) > 0 && !n.isSealed && n.file.RefuseSealed != nil {
		n.isSealed = true
		n.file.RefuseSealed(found[0], n.Name(), n.Pos())
	}
	return text
}

// Str returns a text, a number or a boolean as text. It refuses a sealed value.
func (n *Node) Str() string { return n.Plain(n.Sealable()) }

// Sealable is like Str for a field that only a container reads, so that it may hold placeholders.
func (n *Node) Sealable() string {
	if n.IsObject || n.IsList {
		n.Refuse("must be a single value")
	}
	return n.Text
}

// Strings returns the texts of a list.
func (n *Node) Strings(key string) (out []string) {
	for _, item := range n.All(key) {
		out = append(out, item.Str())
	}
	return out
}

// Sealables is like Strings for a list that may hold placeholders.
func (n *Node) Sealables(key string) (out []string) {
	for _, item := range n.All(key) {
		out = append(out, item.Sealable())
	}
	return out
}

// OneOf returns one of the values. The first is the default.
func (n *Node) OneOf(values ...string) string {
	text := cmp.Or(n.Str(), values[0])
	if !slices.Contains(values, text) {
		n.Refuse("is %.80q, which is not supported; use %s", text, strings.TrimPrefix(strings.Join(values, ", "), ", "))
		return values[0]
	}
	return text
}

// Bool returns a boolean.
func (n *Node) Bool(fallback bool) bool {
	return n.OneOf(strconv.FormatBool(fallback), strconv.FormatBool(!fallback)) == "true"
}

// Number returns a whole number from 0 to most.
func (n *Node) Number(fallback, most int) int {
	if !n.Exists() {
		return fallback
	}
	number, err := strconv.Atoi(n.Str())
	if err != nil || number < 0 || number > most {
		n.Refuse("is %.80q; use a whole number from 0 to %d", n.Text, most)
		return fallback
	}
	return number
}

// Port returns a port number, or 0.
func (n *Node) Port() uint16 { return uint16(n.Number(0, 65535)) }

// Duration returns a duration such as 10s.
func (n *Node) Duration(fallback time.Duration) manifest.Duration {
	d, err := time.ParseDuration(cmp.Or(n.Str(), fallback.String()))
	if err != nil || d < 0 {
		n.Refuse("is %.80q; use a duration such as 30s", n.Text)
		d = fallback
	}
	return manifest.Duration(d)
}

// Handling is what happens to a field that a reader does not use.
type Handling string

// The ways to handle such a field.
const (
	Needless Handling = "Not needed"
	Noticed  Handling = "Notice"
	Refused  Handling = "Refused"
)

// Passive describes fields that a reader does not use.
type Passive struct {
	Names    string // as from [Node.Name], separated by spaces; *.KEY is a key of any object
	Handling Handling
	Reason   string // continues a sentence that begins with the field
}

// ReportUnread handles each outermost field that was not read. One that is not in the table is refused.
func (n *Node) ReportUnread(table []Passive) {
	for _, child := range n.Children {
		i := slices.IndexFunc(table, func(p Passive) bool {
			names := " " + p.Names + " "
			return strings.Contains(names, " "+child.Name()+" ") || strings.Contains(names, " *."+child.Key+" ")
		})
		isEmpty := len(child.Children) == 0 && !child.IsObject && (child.Text == "" || child.Text == "false")
		switch {
		case child.isRead:
			child.ReportUnread(table)
		case isEmpty:
		case i < 0:
			child.Refuse("is unknown or not supported; check its spelling and place, or remove it")
		case table[i].Handling == Refused:
			child.Refuse("%s", table[i].Reason)
		case table[i].Handling == Noticed:
			child.Notice("%s", table[i].Reason)
		}
	}
}

// Reference returns Markdown tables of the fields that a reader has asked for, sorted, and of the others.
func Reference(asked []string, table []Passive) string {
	var page strings.Builder
	page.WriteString("## Supported fields\n\n| In | Fields |\n|---|---|")
	last := ""
	for _, name := range asked {
		switch owner, key, isNested := strings.Cut(name, "."); {
		case !isNested:
		case owner != last:
			if last != "" {
				page.WriteString(" |")
			}
			fmt.Fprintf(&page, "\n| `%s` | `%s`", owner, key)
			last = owner
		default:
			fmt.Fprintf(&page, ", `%s`", key)
		}
	}
	page.WriteString(" |\n\n## Other fields\n\n| Names | Handling | Because it |\n|---|---|---|\n")
	for _, p := range table {
		fmt.Fprintf(&page, "| `%s` | %s | %s |\n", strings.Join(strings.Fields(p.Names), "`, `"), p.Handling, p.Reason)
	}
	return page.String()
}
