package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ErrNoService reports that the service to edit does not exist.
var ErrNoService = errors.New("no such service")

// ErrOtherImage reports that the service to update uses an image of another repository.
var ErrOtherImage = errors.New("the service uses another image repository")

// Editor changes single values in the Compose files of a tree. All other bytes stay as they are.
type Editor struct {
	Tree    fs.FS
	Bundle  *manifest.Bundle  // rendered from Tree
	Changed map[string][]byte // the results, by path; the caller writes them
}

// SetImage sets the image of a service.
func (e *Editor) SetImage(stack, service, image string) error {
	if _, err := reference.ParseNormalizedNamed(image); err != nil {
		return fmt.Errorf("invalid image reference %q: %w", image, err)
	}
	d, err := e.locate(stack, service, "image")
	if err != nil {
		return err
	}
	return e.set(d, image, "image")
}

// UpdateImage changes the tag and digest of a service's image, keeping the spelling of its repository.
// It edits file if that is not empty, and otherwise a file of the stack.
func (e *Editor) UpdateImage(stack, file, service, image string) error {
	next, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return fmt.Errorf("invalid image reference %q: %w", image, err)
	}
	if _, _, c := findContainer(e.Bundle, stack, service); c != nil && isOtherRepository(c.Image, next) {
		return ErrOtherImage
	}
	var d *definition
	if file != "" {
		d, err = e.open(file, service)
	} else {
		d, err = e.locate(stack, service, "image")
	}
	if err != nil {
		return err
	}
	name := reference.FamiliarName(next)
	if old := d.lookup("image"); old != nil {
		if isOtherRepository(old.Value, next) {
			return ErrOtherImage
		}
		name = writtenRepository(old.Value)
	}
	return e.set(d, name+strings.TrimPrefix(next.String(), next.Name()), "image")
}

func isOtherRepository(image string, than reference.Named) bool {
	named, err := reference.ParseNormalizedNamed(image)
	return err == nil && named.Name() != than.Name()
}

func writtenRepository(image string) string {
	image, _, _ = strings.Cut(image, "@")
	if colon := strings.LastIndex(image, ":"); colon > strings.LastIndex(image, "/") {
		return image[:colon]
	}
	return image
}

// SetReplicas sets the replica count of a service.
func (e *Editor) SetReplicas(stack, service string, replicas int) error {
	switch _, svc, _ := findContainer(e.Bundle, stack, service); {
	case svc == nil:
	case svc.Name != service:
		return fmt.Errorf("%s/%s runs in the tasks of %s; scale that service", stack, service, svc.Name)
	case svc.Autoscale != nil:
		return fmt.Errorf("%s/%s is autoscaled; change its min and max instead", stack, service)
	case svc.Mode == manifest.Global || svc.Mode == manifest.GlobalJob:
		return fmt.Errorf("%s/%s runs once per node; change deploy.mode first", stack, service)
	}
	keys := []string{"deploy", "replicas"}
	if d, err := e.locate(stack, service, "scale"); err == nil && d.lookup("scale") != nil {
		if err := e.set(d, strconv.Itoa(replicas), "scale"); err != nil || d.lookup(keys...) == nil {
			return err
		}
	}
	d, err := e.locate(stack, service, keys...)
	if err != nil {
		return err
	}
	return e.set(d, strconv.Itoa(replicas), keys...)
}

// definition is a service in one file.
type definition struct {
	file, service string
	data          []byte
	node          *yaml.Node
}

func parseDefinition(file, service string, data []byte) (*definition, error) {
	root, f := parseYAML(data)
	if f != nil {
		return nil, fmt.Errorf("%s:%d: %s", file, f.line, f.msg)
	}
	_, node := entry(child(root, "services"), service)
	if node == nil {
		return nil, fmt.Errorf("%s: %s: %w", file, service, ErrNoService)
	}
	return &definition{file, service, data, node}, nil
}

// lookup returns a value of the service, following aliases and merge keys, or nil.
func (d *definition) lookup(keys ...string) *yaml.Node {
	n := target(d.node)
	for _, key := range keys {
		n = child(n, key)
	}
	return n
}

func (e *Editor) open(file, service string) (*definition, error) {
	if data, ok := e.Changed[file]; ok {
		return parseDefinition(file, service, data)
	}
	if info, err := fs.Stat(e.Tree, file); err == nil && info.Size() > (Limits{}).withDefaults().FileSize {
		return nil, fmt.Errorf("%s is too large for a Compose file", file)
	}
	data, err := fs.ReadFile(e.Tree, file)
	if err != nil {
		return nil, err
	}
	return parseDefinition(file, service, data)
}

// locate returns the definition to edit: the one that sets the key, or else the last one. Files that
// other stacks use are left alone.
func (e *Editor) locate(stack, service string, keys ...string) (*definition, error) {
	st, _, _ := findContainer(e.Bundle, stack, service)
	if st == nil {
		return nil, fmt.Errorf("%s/%s: %w", stack, service, ErrNoService)
	}
	var last *definition
	for _, file := range slices.Backward(filesOfStack(st)) {
		d, err := e.open(file, service)
		if err != nil { // not a Compose file, or without the service
			continue
		}
		setsKey := d.lookup(keys...) != nil
		isShared := slices.ContainsFunc(e.Bundle.Stacks, func(other manifest.Stack) bool {
			return other.Name != stack && slices.Contains(filesOfStack(&other), file)
		})
		if !isShared && (setsKey || last == nil) {
			last = d
		}
		if setsKey {
			break
		}
	}
	if last == nil {
		return nil, fmt.Errorf("%s/%s is defined in a file that another stack uses too; "+
			"add the service to an override file of this stack", stack, service)
	}
	return last, nil
}

// filesOfStack lists the included and extended files of a stack, then its own in merge order.
func filesOfStack(st *manifest.Stack) []string {
	files := map[string]bool{}
	for _, pos := range st.Origins {
		files[pos.File] = true
	}
	return append(slices.Sorted(maps.Keys(files)), st.Files...)
}

func (e *Editor) set(d *definition, value string, keys ...string) error {
	name, old := strings.Join(keys, "."), d.lookup(keys...)
	// A variable in the registry part of an image can stay; any other would be lost.
	if old != nil && (hasVariableVersion(old.Value) || hasVariableVersion(value)) {
		return fmt.Errorf("%s:%d: %s of %s comes from a variable; change the variable, or write the value here",
			d.file, old.Line, name, d.service)
	}
	if old != nil && old.Value == value {
		return nil
	}
	data := spliceValue(d.data, d.node, keys, value)
	result, err := parseDefinition(d.file, d.service, data)
	if err != nil || result.lookup(keys...) == nil || result.lookup(keys...).Value != value {
		return fmt.Errorf("%s:%d: cannot set %s of %s in place; write it as a one-line value of this service",
			d.file, d.node.Line, name, d.service)
	}
	if e.Changed == nil {
		e.Changed = map[string][]byte{}
	}
	e.Changed[d.file] = data
	return nil
}

func hasVariableVersion(value string) bool {
	return strings.ContainsAny(value[strings.LastIndex(value, "/")+1:], "$}")
}

// spliceValue returns data with a value set below a mapping, or nil if that needs a larger rewrite.
func spliceValue(data []byte, n *yaml.Node, keys []string, value string) []byte {
	if len(keys) == 0 {
		return spliceScalar(data, n, value)
	}
	if n.Kind != yaml.MappingNode {
		return nil
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if pair[0].Value == keys[0] {
			return spliceValue(data, pair[1], keys[1:], value)
		}
	}
	if len(keys) > 1 && child(n, keys[0]) != nil {
		return nil // a new key would hide the whole mapping that a merge key supplies
	}
	return spliceKey(data, n, keys, value)
}

func spliceScalar(data []byte, n *yaml.Node, value string) []byte {
	start, old := offsetOfNode(data, n), n.Value
	line, _, _ := strings.Cut(string(data[start:]), "\n")
	for strings.HasPrefix(line, "&") || strings.HasPrefix(line, "!") { // an anchor or a tag
		_, rest, _ := strings.Cut(line, " ")
		start, line = start+len(line)-len(rest), rest
	}
	if n.Kind == yaml.AliasNode {
		old = "*" + old
	}
	at := strings.Index(line, old)
	if at < 0 || old == "" {
		return nil
	}
	return slices.Concat(data[:start+at], []byte(value), data[start+at+len(old):])
}

// spliceKey inserts a key at the start of a mapping, above the comments of its first key.
func spliceKey(data []byte, n *yaml.Node, keys []string, value string) []byte {
	if n.Style&yaml.FlowStyle != 0 {
		at := offsetOfNode(data, n)
		at += bytes.IndexByte(data[at:], '{') + 1
		text := strings.Join(keys, ": {") + ": " + value + strings.Repeat("}", len(keys)-1)
		if len(n.Content) > 0 {
			text += ", "
		}
		return slices.Concat(data[:at], []byte(text), data[at:])
	}
	newline, first := "\n", n.Content[0]
	if bytes.Contains(data, []byte("\r\n")) {
		newline = "\r\n"
	}
	var added []string
	for depth, key := range keys {
		added = append(added, strings.Repeat(" ", first.Column-1+2*depth)+key+":")
	}
	lines := slices.Collect(strings.Lines(string(data)))
	at := min(first.Line-1, len(lines))
	for at > 0 && strings.HasPrefix(strings.TrimSpace(lines[at-1]), "#") {
		at--
	}
	return []byte(strings.Join(slices.Insert(lines, at, strings.Join(added, newline)+" "+value+newline), ""))
}

// offsetOfNode converts a node's line and column, which counts characters, to a byte offset.
func offsetOfNode(data []byte, n *yaml.Node) int {
	line, column := 1, 1
	for offset, r := range string(data) {
		switch {
		case offset == 0 && r == '\ufeff':
		case line == n.Line && column == n.Column:
			return offset
		case r == '\n':
			line, column = line+1, 1
		default:
			column++
		}
	}
	return len(data)
}
