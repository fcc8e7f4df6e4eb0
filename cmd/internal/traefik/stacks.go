package traefik

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

const (
	maxFileSize = 1 << 20
	// unknownMark begins the stand-in for a variable that has no value in the work tree.
	unknownMark = "unknown-variable-"
)

var mentionsProxy = regexp.MustCompile(`traefik|VIRTUAL_HOST|caddy(_\d+)?\.`)

// text is a value as it is written in a Compose file, and with its variables replaced.
type text struct {
	raw, value string
	pos        manifest.Pos
}

func literal(value string, pos manifest.Pos) text {
	return text{strings.ReplaceAll(value, "$", "$$"), value, pos}
}

func (t text) hasVariable() bool { return strings.Contains(strings.ReplaceAll(t.raw, "$$", ""), "$") }
func (t text) isUnknown() bool   { return strings.Contains(t.value, unknownMark) }
func (t text) isTrue() bool      { return strings.EqualFold(t.value, "true") }

// settings are labels or configuration values by dotted key.
type settings map[string]text

func (s settings) get(key string) text          { return proxyrule.Get(s, key) }
func (s settings) below(prefix string) settings { return proxyrule.Below(s, prefix) }

// has reports whether a key, or one below it, is set to anything but false.
func (s settings) has(key string) bool {
	value := s.get(key)
	return len(s.below(key)) > 0 || (value != text{} && !strings.EqualFold(value.value, "false"))
}

// sections returns the sorted first parts of the keys.
func (s settings) sections() []string {
	names := map[string]bool{}
	for key := range s {
		name, _, _ := strings.Cut(key, ".")
		names[name] = true
	}
	return slices.Sorted(maps.Keys(names))
}

func splitList(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

type stack struct {
	*compose.StackSurvey
	vars  map[string]string
	entry []string // the keys of a Nomad stack's entry in gitops.yaml
}

func (s *stack) isNomad() bool { return s.Stack != nil && s.Stack.Format == "nomad" }

func (s *stack) expand(raw string, pos manifest.Pos) text {
	if s.isNomad() { // its variables are filled in, and gitops.yaml has none
		return text{raw, raw, pos}
	}
	value, err := compose.Interpolate(raw, func(name string) (string, bool) {
		if value, ok := s.vars[name]; ok {
			return value, true
		}
		return unknownMark + manifest.Hash(s.Dir + s.Files[0] + name)[:8], true
	})
	if err != nil {
		value = unknownMark + "invalid"
	}
	return text{raw, value, pos}
}

// service is a Compose service, merged over the files of its stack.
type service struct {
	stack     *stack
	name      string
	file      string // receives its routes
	labels    settings
	keys      map[string][]*yaml.Node // by key, the value of each file
	obstacle  string                  // why its labels are incomplete, or it cannot be edited
	hasRoutes bool
	block     *manifest.TaggedPort // set instead of keys for a service block of a Nomad job

	env, allLabels settings // for the proxies other than Traefik
	isIncomplete   bool     // they may lack what other files add
}

// last returns the value of a scalar key.
func (s *service) last(key string) string {
	if nodes := s.keys[key]; len(nodes) > 0 {
		return s.stack.expand(nodes[len(nodes)-1].Value, manifest.Pos{}).value
	}
	return ""
}

// items returns the elements of a list. The fields of an element in long syntax are joined by colons.
func (s *service) items(key string, fields ...string) (all []string) {
	for _, list := range s.keys[key] {
		for _, item := range list.Content {
			parts := []string{resolve(item).Value}
			if long := entries(item); len(long) > 0 {
				parts = nil
				for _, field := range fields {
					parts = append(parts, cmp.Or(long[field], &yaml.Node{}).Value)
				}
			}
			all = append(all, s.stack.expand(strings.Join(parts, ":"), manifest.Pos{}).value)
		}
	}
	return all
}

func resolve(n *yaml.Node) *yaml.Node {
	if n != nil && n.Alias != nil {
		return n.Alias
	}
	return n
}

// entries returns a mapping's values by key, including merged ones. Anything else has none.
func entries(n *yaml.Node) map[string]*yaml.Node {
	var decoded map[string]yaml.Node
	out := map[string]*yaml.Node{}
	if n = resolve(n); n == nil || n.Kind != yaml.MappingNode || n.Decode(&decoded) != nil {
		return out
	}
	for key, value := range decoded {
		out[key] = resolve(&value)
	}
	return out
}

// pairs reads labels or an environment, in either syntax.
func (s *stack) pairs(n *yaml.Node, file string) settings {
	out := settings{}
	for key, value := range entries(n) {
		out[key] = s.expand(value.Value, manifest.Pos{File: file, Line: value.Line})
	}
	if n != nil && n.Kind == yaml.SequenceNode {
		for _, item := range n.Content {
			key, value, _ := strings.Cut(resolve(item).Value, "=")
			pos := manifest.Pos{File: file, Line: item.Line}
			out[s.expand(key, pos).value] = s.expand(value, pos)
		}
	}
	return out
}

func (c *converter) findStacks(ctx context.Context, o compose.Options) ([]compose.StackSurvey, error) {
	if _, err := c.root.Stat(path.Join(o.Path, "gitops.yaml")); err != nil && o.Settings == nil {
		return nil, errors.New("gitops.yaml is missing; run `gitopsctl init` first")
	}
	stacks, problems, err := compose.Survey(ctx, o)
	for _, p := range problems {
		if p.Severity == manifest.Error {
			return nil, errors.New(p.String())
		}
	}
	return stacks, err
}

// read returns the current content of a file, including edits.
func (c *converter) read(name string) (string, error) {
	if content, ok := c.files[name]; ok {
		return content, nil
	}
	if info, err := c.root.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return "", cmp.Or(err, fmt.Errorf("%s is not a regular file of at most 1 MiB", name))
	}
	data, err := c.root.ReadFile(name)
	return string(data), err
}

// parse returns the root of a single YAML document, which is nil if that is empty.
func parse(content string) (*yaml.Node, error) {
	var document, next yaml.Node
	decoder := yaml.NewDecoder(strings.NewReader(content))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(document.Content) == 0 {
		return nil, nil
	}
	if decoder.Decode(&next) == nil && len(next.Content) > 0 && len(next.Content[0].Content) > 0 {
		return nil, errors.New("the file has several YAML documents")
	}
	return document.Content[0], nil
}

func (c *converter) readStack(survey *compose.StackSurvey) error {
	if len(survey.Files) == 0 {
		return nil
	}
	s := &stack{StackSurvey: survey, vars: map[string]string{}}
	if s.isNomad() {
		c.readTags(s)
	}
	if s.Stack != nil && s.Stack.Format != "" {
		return nil
	}
	env := path.Join(s.Dir, ".env")
	if content, err := c.read(env); err == nil {
		_ = compose.ParseVars(env, []byte(content), s.vars) // the variables of an encrypted file are unknown
	}
	maps.Copy(s.vars, c.vars)
	services := map[string]*service{}
	for _, file := range s.allFiles() {
		content, err := c.read(file)
		var root *yaml.Node
		if err == nil {
			root, err = parse(content)
		}
		if err != nil && (mentionsProxy.MatchString(content) || errors.Is(err, fs.ErrPermission)) {
			if i := slices.IndexFunc(s.Problems, func(p manifest.Problem) bool { return p.Severity == manifest.Error }); i >= 0 {
				err = errors.New(s.Problems[i].String()) // it may not be YAML at all
			}
			return fmt.Errorf("%s may configure a proxy, but cannot be read: %w", file, err)
		}
		for name := range entries(entries(entries(root)["x-gitops"])["accessRules"]) {
			c.rules[name] = true
		}
		for name, node := range entries(entries(root)["services"]) {
			if services[name] == nil {
				services[name] = &service{
					stack: s, name: name, file: file, keys: map[string][]*yaml.Node{},
					labels: settings{}, env: settings{}, allLabels: settings{},
				}
			}
			services[name].merge(file, node)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		services[name].addInheritedLabels()
		services[name].addInheritedSiteSettings()
		c.services = append(c.services, services[name])
	}
	return nil
}

// allFiles returns the stack's files after those that they include.
func (s *stack) allFiles() (files []string) {
	for i := 0; s.Stack != nil && i < len(s.Stack.Services); i++ {
		for _, container := range s.Stack.Services[i].Containers {
			file := s.Stack.Origins[container.Name].File
			if file != "" && !slices.Contains(files, file) && !slices.Contains(s.Files, file) {
				files = append(files, file)
			}
		}
	}
	return append(files, s.Files...)
}

func (s *service) merge(file string, node *yaml.Node) {
	keys := entries(node)
	for key, value := range keys {
		if value.Tag == "!reset" || value.Tag == "!override" {
			if delete(s.keys, key); key == "labels" {
				clear(s.labels)
			}
		}
		if value.Tag != "!reset" {
			s.keys[key] = append(s.keys[key], value)
		}
	}
	for _, list := range []*yaml.Node{keys["labels"], entries(keys["deploy"])["labels"]} {
		if labels := s.stack.pairs(list, file); len(labels.below("traefik")) > 0 {
			maps.Copy(s.labels, labels)
			s.file = file
		}
	}
	s.mergeSiteSettings(file, keys)
	own := entries(keys["x-gitops"])
	s.hasRoutes = s.hasRoutes || own["route"] != nil || own["routes"] != nil
}

// addInheritedLabels takes the labels that come from extends or label_file from the rendered stack.
func (s *service) addInheritedLabels() {
	if len(s.keys["extends"])+len(s.keys["label_file"]) == 0 {
		return
	}
	rendered := s.rendered()
	if rendered == nil {
		s.obstacle = "the labels from extends or label_file are unknown; fix the errors of `gitopsctl validate`"
		return
	}
	for _, labels := range []map[string]string{rendered.Labels, rendered.Main().Labels} {
		for key, value := range labels {
			if s.labels.get(key) == (text{}) {
				s.labels[key] = literal(value, s.stack.Stack.Origin(s.name))
			}
		}
	}
}
