package policy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of a policy source.
const (
	MaxModules    = 200
	MaxModuleSize = 256 << 10 // bytes of one Rego file
	MaxSourceSize = 4 << 20   // bytes of all Rego files
	MaxYAMLSize   = 1 << 20   // bytes of policy.yaml and of exemptions.yaml
)

// The files of a policy source that are not Rego.
const (
	SettingsFile   = "policy.yaml"
	ExemptionsFile = "exemptions.yaml"
)

// Source is what a policy source says: a directory that the machines' owners write and that the applications' repositories can't change.
// It is the only place that can loosen policy. The zero Source says nothing: baseline is enforced.
type Source struct {
	Scope                       // for all stacks
	Stacks     map[string]Scope // by stack, before the one for all
	Registries []string         // trusted ones, with or without a path: ghcr.io/acme
	HostPaths  []string         // the directories that restricted/host-paths allows; nil = no list
	Exemptions []Exemption
	Modules    []Module      // sorted by name
	Teams      team.Settings // sources and prices

	Node NodeRules // images.yaml and runtime.yaml

	// Unread has a line for each file that looks like a part of the policy, but is not read. See [Engine.Unused].
	Unread []string `json:",omitempty"`
}

// Scope says how strictly stacks are judged.
type Scope struct {
	Level Level            // empty: the enclosing scope's
	Sets  map[string]Level // by set; missing: the enclosing scope's. In the end baseline and custom are enforced, restricted is off
	// DockerAPI is what mounts of docker.sock may read. Empty means the enclosing scope's setting.
	DockerAPI DockerAccess `json:",omitempty"`
}

// Module is one Rego file of the users' own rules.
type Module struct {
	Name   string // path in the policy source
	Source string
}

const dayLayout = "2006-01-02"

// permanent is the end of an exemption with `until: never`. It is also the latest end, because JSON
// cannot encode a later year.
var permanent = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

func lastDay(until time.Time) string { return until.Add(-time.Nanosecond).UTC().Format(dayLayout) }

// LoadSource reads a policy source: policy.yaml, exemptions.yaml and every *.rego file, but for *_test.rego and what lies in directories
// whose name starts with a dot or is testdata. All is optional. Anything that it does not understand is an error that names file and
// line.
func LoadSource(fsys fs.FS) (Source, error) {
	var src Source
	var errs []error
	for _, file := range []struct {
		name string
		load func(string, []byte) error
	}{{ExemptionsFile, src.readExemptions}, {SettingsFile, src.readSettings}} {
		wrong := strings.TrimSuffix(file.name, ".yaml") + ".yml"
		if _, err := fs.Stat(fsys, wrong); err == nil {
			errs = append(errs, fmt.Errorf("%s: rename it to %s", wrong, file.name))
		}
		data, err := readLimited(fsys, file.name, MaxYAMLSize)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = file.load(file.name, data)
		}
		errs = append(errs, err)
	}
	var err error
	src.Node, err = loadNodeRules(fsys)
	errs = append(errs, err)
	src.Modules, err = LoadModules(fsys)
	if err := errors.Join(append(errs, err)...); err != nil {
		return Source{}, err
	}
	src.Unread = findUnread(fsys)
	return src, nil
}

// LoadModules reads the Rego files of a policy source, as [LoadSource] does.
func LoadModules(fsys fs.FS) ([]Module, error) { return loadRego(fsys, false) }

// isSkipped reports whether a directory is no part of the policy.
func isSkipped(dir string) bool {
	base := path.Base(dir)
	return dir != "." && (strings.HasPrefix(base, ".") || base == "testdata")
}

// loadRego reads either the tests or the other Rego files.
func loadRego(fsys fs.FS, wantsTests bool) ([]Module, error) {
	var mods []Module
	total := 0
	err := fs.WalkDir(fsys, ".", func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return fmt.Errorf("read the policy source: %w", err)
		}
		base := path.Base(p)
		if d.IsDir() {
			if isSkipped(p) {
				return fs.SkipDir
			}
			return nil
		}
		if path.Ext(base) != ".rego" || strings.HasSuffix(base, "_test.rego") != wantsTests || strings.HasPrefix(base, ".") {
			return nil
		}
		data, err := readLimited(fsys, p, MaxModuleSize)
		if err != nil {
			return err
		}
		total += len(data)
		if len(mods) == MaxModules || total > MaxSourceSize {
			return fmt.Errorf("%s: the policy source is too large; the limit is %d Rego files and %d bytes in total",
				p, MaxModules, MaxSourceSize)
		}
		mods = append(mods, Module{Name: p, Source: string(data)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return mods, nil
}

var atLine = regexp.MustCompile(`^([^:\s]+):([0-9]+): (.*)$`)

// Problems tells of the error of [LoadSource] or [New] line by line, each with its file and line where it has one. The rule is the caller's word for them.
func Problems(rule string, err error) []manifest.Problem {
	var out []manifest.Problem
	for _, line := range strings.Split(strings.TrimPrefix(err.Error(), loadError), "\n") {
		if line == "" || line[0] == '\t' { // the text around it
			continue
		}
		p := manifest.Problem{Severity: manifest.Error, Rule: rule, Message: line}
		if m := atLine.FindStringSubmatch(line); m != nil {
			p.File, p.Message = m[1], m[3]
			p.Line, _ = strconv.Atoi(m[2])
		}
		out = append(out, p)
	}
	return out
}

func readLimited(fsys fs.FS, name string, limit int64) ([]byte, error) {
	info, err := fs.Lstat(fsys, name)
	if err != nil {
		return nil, fmt.Errorf("read the policy source: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: not a regular file; replace the link with the file itself", name)
	}
	f, err := fsys.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read the policy source: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, fmt.Errorf("read the policy source: %s: %w", name, err)
	}
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s: larger than %d bytes", name, limit)
	}
	return data, nil
}

func (s *Source) readExemptions(file string, data []byte) error {
	d, root := parseYAML(file, data)
	d.fields(root, map[string]func(*yaml.Node){"exemptions": func(n *yaml.Node) {
		for _, item := range d.list(n) {
			s.Exemptions = append(s.Exemptions, d.exemption(item))
		}
	}})
	if err := d.err(); err != nil {
		s.Exemptions = nil
		return err
	}
	return nil
}

func (s *Source) readSettings(file string, data []byte) error {
	d, root := parseYAML(file, data)
	scope := func(sc *Scope, more map[string]func(*yaml.Node)) map[string]func(*yaml.Node) {
		fields := map[string]func(*yaml.Node){
			"level":     func(n *yaml.Node) { sc.Level = d.level(n) },
			"dockerAPI": func(n *yaml.Node) { sc.DockerAPI = d.dockerAccess(n) },
			"sets": func(n *yaml.Node) {
				sc.Sets = map[string]Level{}
				for name, v := range d.pairs(n) {
					if !slices.Contains(setNames, name.Value) {
						d.fail(name,
							"unknown rule set %q; expected one of: %s", name.Value, strings.Join(setNames, ", "))
						continue
					}
					sc.Sets[name.Value] = d.level(v)
				}
			},
		}
		for k, f := range more {
			fields[k] = f
		}
		return fields
	}
	d.fields(root, scope(&s.Scope, map[string]func(*yaml.Node){
		"registries": func(n *yaml.Node) {
			for _, item := range d.list(n) {
				r := strings.TrimSuffix(d.text(item), "/")
				if r == "" || strings.Contains(r, "://") || strings.ContainsAny(r, "* \t@") {
					d.fail(item, "invalid registry %q; use an image prefix such as ghcr.io or ghcr.io/acme", item.Value)
				}
				s.Registries = append(s.Registries, r)
			}
		},
		"hostPaths": func(n *yaml.Node) {
			s.HostPaths = []string{}
			for _, item := range d.list(n) {
				dir := d.text(item)
				if !strings.HasPrefix(dir, "/") || strings.Contains(dir, "*") {
					d.fail(item, "invalid host path %q; use an absolute directory such as /srv/media", item.Value)
				}
				s.HostPaths = append(s.HostPaths, dir)
			}
		},
		"sources": func(n *yaml.Node) { s.Teams.Sources = d.sources(n) },
		"prices":  func(n *yaml.Node) { s.Teams.Prices = d.prices(n) },
		"stacks": func(n *yaml.Node) {
			s.Stacks = map[string]Scope{}
			for name, v := range d.pairs(n) {
				var sc Scope
				d.fields(v, scope(&sc, nil))
				s.Stacks[name.Value] = sc
			}
		},
	}))
	return d.err()
}

// document reads YAML node by node, so that each complaint has its line, and what it does not know is a complaint.
type document struct {
	file string
	errs []error
	bad  map[int]bool // lines with a complaint
}

func parseYAML(file string, data []byte) (*document, *yaml.Node) {
	d := &document{file: file, bad: map[int]bool{}}
	var root, second yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(data))
	err := dec.Decode(&root)
	if errors.Is(err, io.EOF) {
		return d, nil
	}
	if err != nil {
		d.errs = append(d.errs, syntaxError(file, data, err))
		return d, nil
	}
	if err := dec.Decode(&second); !errors.Is(err, io.EOF) {
		d.errs = append(d.errs, fmt.Errorf("%s: more than one YAML document; remove the --- line", file))
	}
	if len(root.Content) == 0 {
		return d, nil
	}
	return d, root.Content[0]
}

// yamlPosition matches the last position in a parser error and the text after it.
var yamlPosition = regexp.MustCompile(`^.*line (\d{1,9})(?:, column \d+)?: (.+)`)

// syntaxError formats an error of the YAML parser as FILE:LINE: message.
func syntaxError(file string, data []byte, err error) error {
	text := strings.ReplaceAll(strings.TrimPrefix(err.Error(), "yaml: "), "<unknown position>", "line 0")
	m := yamlPosition.FindStringSubmatch(text)
	if m == nil {
		return fmt.Errorf("%s: invalid YAML: %s", file, text)
	}
	line, _ := strconv.Atoi(m[1]) // at most nine digits
	if strings.HasPrefix(text, "while parsing") {
		line++ // the library's parser counts from 0, its scanner from 1
	}
	lines := strings.Split(string(data), "\n")
	line = min(max(line, 1), len(lines))
	if strings.HasPrefix(strings.TrimLeft(lines[line-1], " "), "\t") {
		return fmt.Errorf("%s:%d: indent with spaces, not with tabs", file, line)
	}
	for at := line; at >= max(line-1, 1); at-- { // the parser may stop a line later
		if strings.ContainsRune(lines[at-1], '\u00a0') {
			return fmt.Errorf("%s:%d: invalid YAML: the line has a no-break space; replace it with a plain space", file, at)
		}
	}
	return fmt.Errorf("%s:%d: invalid YAML: %s", file, line, m[2])
}

func (d *document) fail(n *yaml.Node, format string, args ...any) {
	d.bad[n.Line] = true
	d.errs = append(d.errs, fmt.Errorf("%s:%d: %s", d.file, n.Line, fmt.Sprintf(format, args...)))
}

func (d *document) failed(line int) bool { return d.bad[line] }

func (d *document) err() error { return errors.Join(d.errs...) }

func null(n *yaml.Node) bool { return n == nil || n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// pairs yields the keys and values of a mapping, in order.
func (d *document) pairs(n *yaml.Node) func(yield func(k, v *yaml.Node) bool) {
	return func(yield func(k, v *yaml.Node) bool) {
		if null(n) {
			return
		}
		if n.Kind != yaml.MappingNode {
			d.fail(n, "expected a mapping")
			return
		}
		seen := map[string]int{}
		for i := 0; i+1 < len(n.Content); i += 2 {
			k, v := n.Content[i], n.Content[i+1]
			if k.Kind != yaml.ScalarNode || k.Tag == "!!merge" {
				d.fail(k, "expected a plain key; aliases and merge keys are not supported in this file")
				return
			}
			if first, twice := seen[k.Value]; twice {
				d.fail(k, "duplicate key %q, first defined on line %d", k.Value, first)
				continue
			}
			seen[k.Value] = k.Line
			if !yield(k, v) {
				return
			}
		}
	}
}

// fields reads a mapping whose keys are known. False: it was no mapping.
func (d *document) fields(n *yaml.Node, known map[string]func(*yaml.Node)) bool {
	for k, v := range d.pairs(n) {
		read, ok := known[k.Value]
		if !ok {
			names := make([]string, 0, len(known))
			for name := range known {
				names = append(names, name)
			}
			slices.Sort(names)
			d.fail(k, "unknown key %q; expected one of: %s", k.Value, strings.Join(names, ", "))
			continue
		}
		read(v)
	}
	return null(n) || n.Kind == yaml.MappingNode
}

func (d *document) list(n *yaml.Node) []*yaml.Node {
	if null(n) {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		d.fail(n, "expected a list")
		return nil
	}
	return n.Content
}

func (d *document) text(n *yaml.Node) string {
	if n.Kind != yaml.ScalarNode {
		d.fail(n, "expected a string")
		return ""
	}
	if null(n) {
		return ""
	}
	return n.Value
}

func (d *document) level(n *yaml.Node) Level {
	// The text as written: YAML 1.1 would read off as false.
	l, err := ParseLevel(d.text(n))
	if err != nil && !d.failed(n.Line) {
		d.fail(n, "%v", err)
	}
	return l
}

func (d *document) day(n *yaml.Node) time.Time {
	t, err := time.Parse(dayLayout, d.text(n))
	if n.Value == "never" || t.Equal(permanent) {
		return permanent
	}
	if err != nil {
		d.fail(n, "invalid date %q; use the last valid day as YYYY-MM-DD, such as 2027-01-31, or never", n.Value)
		return time.Time{}
	}
	return t.AddDate(0, 0, 1)
}
