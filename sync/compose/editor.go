package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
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
	if _, _, c := settings.FindContainer(e.Bundle, stack, service); c != nil && isOtherRepository(c.Image, next) {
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
		name = settings.ImageRepository(old.Value)
	}
	version := strings.TrimPrefix(next.String(), next.Name())
	if old := d.lookup("image"); old != nil && hasVariableVersion(old.Value) && file == "" {
		return e.updateVariable(stack, d, old, version)
	}
	return e.set(d, name+version, "image")
}

func isOtherRepository(image string, than reference.Named) bool {
	named, err := reference.ParseNormalizedNamed(image)
	return err == nil && named.Name() != than.Name()
}

// SetReplicas sets the replica count of a service.
func (e *Editor) SetReplicas(stack, service string, replicas int) error {
	switch _, svc, _ := settings.FindContainer(e.Bundle, stack, service); {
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
	root, f := yamlfile.Parse(data)
	if f != nil {
		return nil, fmt.Errorf("%s:%d: %s", file, f.Line, f.Message)
	}
	_, node := yamlfile.Entry(yamlfile.Child(root, "services"), service)
	if node == nil {
		return nil, fmt.Errorf("%s: %s: %w", file, service, ErrNoService)
	}
	return &definition{file, service, data, node}, nil
}

// lookup returns a value of the service, following aliases and merge keys, or nil.
func (d *definition) lookup(keys ...string) *yaml.Node {
	n := yamlfile.Deref(d.node)
	for _, key := range keys {
		n = yamlfile.Child(n, key)
	}
	return n
}

func (e *Editor) open(file, service string) (*definition, error) {
	if data, ok := e.Changed[file]; ok {
		return parseDefinition(file, service, data)
	}
	if info, err := fs.Stat(e.Tree, file); err == nil && info.Size() > (checkout.Limits{}).WithDefaults().FileSize {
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
	st, _, _ := settings.FindContainer(e.Bundle, stack, service)
	if st == nil {
		return nil, fmt.Errorf("%s/%s: %w", stack, service, ErrNoService)
	}
	var last *definition
	isDefined := false
	for _, file := range slices.Backward(filesOfStack(st)) {
		d, err := e.open(file, service)
		if err != nil { // not a Compose file, or without the service
			continue
		}
		isDefined = true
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
	if !isDefined {
		return nil, fmt.Errorf("%s/%s is not defined in a Compose file, and only those can be edited; "+
			"change its %s in %s", stack, service, keys[len(keys)-1], st.Origin(service).File)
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
	return e.write(d, value, keys...)
}

func (e *Editor) write(d *definition, value string, keys ...string) error {
	name, old := strings.Join(keys, "."), d.lookup(keys...)
	if old != nil && old.Value == value {
		return nil
	}
	data := yamlfile.Splice(d.data, d.node, keys, value)
	result, err := parseDefinition(d.file, d.service, data)
	if err != nil || result.lookup(keys...) == nil || result.lookup(keys...).Value != value {
		return fmt.Errorf("%s:%d: cannot set %s of %s in place; write it as a one-line value of this service",
			d.file, d.node.Line, name, d.service)
	}
	e.record(d.file, data)
	return nil
}

func (e *Editor) record(file string, data []byte) {
	if e.Changed == nil {
		e.Changed = map[string][]byte{}
	}
	e.Changed[file] = data
}

func hasVariableVersion(value string) bool {
	return strings.ContainsAny(value[strings.LastIndex(value, "/")+1:], "$}")
}
