package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// unit is one YAML file in the role it plays for a stack.
type unit struct {
	file     string
	root     *yaml.Node
	base     string // directory that its relative paths start from
	vars     *variables
	includes []*unit
	files    int                  // that are read for it: itself, and all that it includes, each time
	extends  map[string]extension // by the service that has the key
	ports    map[string]int       // how many each service publishes itself

	total   weight                // of the file and all that it includes
	texts   map[*yaml.Node]string // scalars that have variables, substituted
	weights map[*yaml.Node]weight
	indexes map[*yaml.Node]map[string][2]*yaml.Node
}

// extension is where a service takes its base from.
type extension struct {
	unit    *unit // nil when that file did not read
	service string
}

// scanner reads the units of one stack before compose-go does: it finds what is wrong with its line, and lets no path out of the tree.
type scanner struct {
	tree     *checkout
	limits   Limits
	stack    string
	tops     []*unit // the stack's own files, in order
	known    map[string]*unit
	reads    map[string]bool // files that are included or extended
	problems []manifest.Problem
	homes    map[string]string // what compose-go makes of ~/x -> home/x
	hosts    map[string]bool   // absolute sources of mounts, as they are written
	unread   []byte            // the text of files that are no YAML
	full     bool
	ports    int // published by all services, with those that they take from others

	units    []*unit // the files whose variables could be substituted
	taint    *taint
	spent    weight
	errors   int
	exceeded bool // a limit ended the rendering

	outsideValues
}

func newScanner(t *checkout, limits Limits, stack string) *scanner {
	return &scanner{tree: t, limits: limits, stack: stack, known: map[string]*unit{}, reads: map[string]bool{},
		homes: map[string]string{}, hosts: map[string]bool{}, taint: newTaint(),
		outsideValues: outsideValues{plainOf: map[string]string{}, unsetLevel: manifest.Warn}}
}

func (s *scanner) add(sev manifest.Severity, rule string, pos manifest.Pos, service, format string, args ...any) {
	if s.exceeded {
		return // further problems would be consequences of the incomplete rendering
	}
	args = slices.Clone(args)
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = manifest.MaskText(strings.ToValidUTF8(text[:min(len(text), maxQuoted)], ""))
		}
	}
	if sev == manifest.Error {
		if s.errors++; s.errors > maxProblems {
			s.exceeded = true
			rule, format, args = "limit", "the stack has more than %d errors; fix these first", []any{maxProblems}
		}
	}
	s.problems = append(s.problems, manifest.Problem{Severity: sev, Rule: rule, Stack: s.stack, Service: service,
		File: pos.File, Line: pos.Line, Message: fmt.Sprintf(format, args...)})
}

func (s *scanner) errorf(rule string, pos manifest.Pos, format string, args ...any) {
	s.add(manifest.Error, rule, pos, "", format, args...)
}

// scan reads the stack's own files and all that they include and extend.
func (s *scanner) scan(files []string, dir string, vars *variables) {
	for _, f := range files {
		if u := s.visit(f, dir, vars, nil, manifest.Pos{File: f}); u != nil {
			s.tops = append(s.tops, u)
		}
	}
	for _, u := range s.tops {
		s.checkExtends(u)
	}
	s.taint.trace(s.units)
	for _, u := range s.units { // the expensive checks come after all limits
		if !s.stopped() {
			s.validate(u)
			s.checkExtensions(u, u.root)
		}
	}
}

// publish counts ports, as compose-go makes a value of each port of a range, in each service that has it. False = there are too many, which is told once.
func (s *scanner) publish(pos manifest.Pos, service string, ports int) bool {
	if s.ports <= s.limits.Ports {
		if s.ports += ports; s.ports > s.limits.Ports {
			s.add(manifest.Error, "limit", pos, service,
				"the stack publishes more than %d ports; publish fewer, or use network_mode: host", s.limits.Ports)
		}
	}
	return s.ports <= s.limits.Ports
}

// visit reads one file. The trail holds the files that led to it, by is the place that names it.
func (s *scanner) visit(file, base string, vars *variables, trail []string, by manifest.Pos) *unit {
	if s.stopped() {
		return nil
	}
	if slices.Contains(trail, file) {
		s.errorf("include-circle", by,
			"include cycle: %s; remove one include", strings.Join(append(slices.Clone(trail), file), " -> "))
		return nil
	}
	key := fmt.Sprintf("%s\x00%s\x00%p", file, base, vars)
	if u, ok := s.known[key]; ok {
		if u != nil && len(trail) > 0 && !s.charge(u.total, by) { // compose-go loads a file each time it is included
			return nil
		}
		return u
	}
	if len(s.known) >= s.limits.Units {
		if !s.full {
			s.errorf("limit", by, "the stack has more than %d files; merge them or split the stack", s.limits.Units)
		}
		s.full = true
		return nil
	}
	s.known[key] = nil
	data, err := s.tree.read(file)
	if err != nil {
		s.unreadable(file, err, by)
		return nil
	}
	root, f := parseYAML(data)
	if f == nil && root == nil {
		f = faultf(0, "yaml-empty", "the file is empty; add services or remove the file")
	}
	if f != nil {
		s.unread = append(s.unread, data...)
		s.errorf(f.rule, manifest.Pos{File: file, Line: f.line}, "%s", f.msg)
		s.exceeded = s.exceeded || int64(len(s.unread)) > s.limits.FileSize
		return nil
	}
	u := &unit{file: file, files: 1, root: root, base: base, vars: vars, extends: map[string]extension{}, ports: map[string]int{}}
	s.known[key] = u
	u.texts, u.weights = map[*yaml.Node]string{}, map[*yaml.Node]weight{}
	u.indexes = map[*yaml.Node]map[string][2]*yaml.Node{}
	before, expanded := s.spent, s.expandAll(u)
	defer func() {
		u.total = weight{values: s.spent.values - before.values, bytes: s.spent.bytes - before.bytes}
		if s.exceeded { // its includes may not have been followed
			s.unread = append(s.unread, data...)
		}
	}()
	if !s.charge(u.weigh(root), u.pos(u.heaviest())) {
		return nil
	}
	if !s.checkSealed(u) {
		s.unread = append(s.unread, data...) // its includes are not followed
		return nil
	}
	if expanded {
		s.units = append(s.units, u)
		s.checkServices(u)
		s.checkFiles(u)
	}
	trail = append(slices.Clone(trail), file)
	s.followIncludes(u, trail)
	s.followExtends(u)
	return u
}

func (s *scanner) unreadable(file string, err error, by manifest.Pos) {
	var big tooBig
	var unusable unusableError
	switch {
	case errors.As(err, &unusable):
		s.errorf(unusable.rule, by, "%v", unusable)
	case errors.Is(err, errOutside):
		s.errorf("path-outside", by, "path %s is outside the repository; commit the file and use a relative path", file)
	case errors.Is(err, fs.ErrNotExist):
		s.errorf("file-missing", by, "file %s is not in the repository; commit it or correct the path", file)
	case errors.As(err, &big):
		s.errorf("limit", by, "%s", big.what)
	default:
		s.errorf("file-unreadable", by, "%v", err)
	}
}

// expandAll looks at each text of the file once, to find variables without a value and texts that can't be read.
func (s *scanner) expandAll(u *unit) bool {
	ok := true
	withVariables(u.root, func(n *yaml.Node) {
		text, err := u.vars.expand(n.Value, u.pos(n))
		if err != nil {
			s.errorf("variable-syntax", u.pos(n), "%v", err)
			s.exceeded = s.exceeded || errors.Is(err, errExpanded)
			text, ok = n.Value, false
		}
		u.texts[n] = text
	})
	return ok
}

// withVariables calls f once for each text at or below a node that may name variables. Keys do not.
func withVariables(n *yaml.Node, f func(*yaml.Node)) {
	seen := map[*yaml.Node]bool{}
	var walk func(n *yaml.Node)
	walk = func(n *yaml.Node) {
		n = target(n)
		if seen[n] || n.Tag == "!reset" {
			return
		}
		seen[n] = true
		if n.Kind == yaml.ScalarNode && strings.Contains(n.Value, "$") {
			f(n)
		}
		for i, c := range n.Content {
			if n.Kind != yaml.MappingNode || i%2 == 1 {
				walk(c)
			}
		}
	}
	walk(n)
}

// lacks says whether a required variable at or below a node has no value. That is told by itself, and what is left of the text would
// only mislead.
func (u *unit) lacks(n *yaml.Node) bool {
	if len(u.vars.missing) == 0 {
		return false
	}
	own := newVariables(u.vars.values)
	withVariables(n, func(n *yaml.Node) { _, _ = own.expand(n.Value, u.pos(n)) }) // expandAll told the error
	return len(own.missing) > 0
}

// lacksAt says so of the text that a path of the document leads to, or with below of all that the path holds.
func (u *unit) lacksAt(at []string, below bool) bool {
	n := u.root
	for _, part := range at {
		if i, err := strconv.Atoi(part); err == nil && n.Kind == yaml.SequenceNode && i < len(n.Content) {
			n = target(n.Content[i])
		} else if n = child(n, part); n == nil {
			return false
		}
	}
	return (below || n.Kind == yaml.ScalarNode) && u.lacks(n)
}

// whole lists the elements of a list that lack no required variable.
func (u *unit) whole(n *yaml.Node) []*yaml.Node { return slices.DeleteFunc(items(n), u.lacks) }

// text is a scalar with its variables replaced.
func (u *unit) text(n *yaml.Node) string {
	if text, ok := u.texts[n]; ok {
		return text
	}
	return n.Value
}

func (u *unit) pos(n *yaml.Node) manifest.Pos { return manifest.Pos{File: u.file, Line: n.Line} }

// pairs lists the keys and values of a mapping, merge keys resolved, in the order of the file.
func pairs(n *yaml.Node) [][2]*yaml.Node {
	n = target(n)
	if n == nil || n.Kind != yaml.MappingNode {
		return nil
	}
	var out [][2]*yaml.Node
	have := map[string]bool{}
	var collect func(n *yaml.Node)
	collect = func(n *yaml.Node) {
		for i := 0; i+1 < len(n.Content); i += 2 {
			k := target(n.Content[i])
			if k.ShortTag() != "!!merge" && !have[k.Value] {
				have[k.Value] = true
				out = append(out, [2]*yaml.Node{k, n.Content[i+1]})
			}
		}
		for _, m := range merged(n) {
			if m.Kind == yaml.MappingNode {
				collect(m)
			}
		}
	}
	collect(n)
	return out
}

// items lists the elements of a list; a plain value stands for a list of one.
func items(n *yaml.Node) []*yaml.Node {
	n = target(n)
	switch {
	case n == nil || isNull(n) || n.Tag == "!reset":
		return nil
	case n.Kind == yaml.SequenceNode:
		out := make([]*yaml.Node, len(n.Content))
		for i, e := range n.Content {
			out[i] = target(e)
		}
		return out
	}
	return []*yaml.Node{n}
}

func child(n *yaml.Node, key string) *yaml.Node {
	_, v := entry(n, key)
	return target(v)
}

// services of a unit, in the order of the file.
func (u *unit) services() [][2]*yaml.Node { return pairs(child(u.root, "services")) }

// checkServices looks at what each service writes in short forms, and at the paths of its mounts and env files.
func (s *scanner) checkServices(u *unit) {
	list := u.services()
	if len(list) > s.limits.Services {
		s.stop(u.pos(list[s.limits.Services][0]),
			"the file has %d services, more than the limit of %d; split the stack", len(list), s.limits.Services)
		return
	}
	for _, kv := range list {
		name, svc := kv[0].Value, kv[1]
		s.checkServiceSize(u, kv[0], svc)
		for _, p := range u.whole(child(svc, "ports")) {
			if p.Kind != yaml.ScalarNode {
				continue
			}
			ports, err := types.ParsePortConfig(u.text(p))
			if err != nil {
				s.add(manifest.Error, "port", u.pos(p), name,
					"invalid port %q: %s", shorten(u.text(p)), portProblem(u.text(p)))
			}
			u.ports[name] += len(ports)
			if !s.publish(u.pos(p), name, len(ports)) {
				return
			}
		}
		for _, h := range u.whole(child(svc, "extra_hosts")) {
			if h.Kind == yaml.ScalarNode && !strings.ContainsAny(u.text(h), ":=") {
				s.add(manifest.Error, "extra-hosts", u.pos(h), name,
					"extra_hosts: %q has no address; use NAME=ADDRESS", shorten(u.text(h)))
			}
		}
		for _, v := range u.whole(child(svc, "volumes")) {
			s.checkVolume(u, name, v)
		}
		for _, e := range items(child(svc, "env_file")) {
			file := e
			if e.Kind == yaml.MappingNode {
				file = child(e, "path")
			}
			if file != nil && path.IsAbs(u.text(file)) && !isWithin(path.Clean(u.text(file)), s.tree.root) {
				continue // never read; the cluster can store its variables
			}
			s.confine(u, name, "env_file", file)
		}
		for _, e := range items(child(svc, "label_file")) {
			s.confine(u, name, "label_file", e)
		}
	}
}

var portRanges = regexp.MustCompile(`(?:^|:)(\d{1,5})(?:-(\d{1,5}))?:(\d{1,5})(?:-(\d{1,5}))?(?:/\w+)?$`)

// portProblem explains why the short form of a port is invalid.
func portProblem(text string) string {
	if m := portRanges.FindStringSubmatch(text); m != nil {
		var n [4]int
		for i := range n {
			n[i], _ = strconv.Atoi(cmp.Or(m[i+1], m[i])) // a single port is its own end
		}
		switch host, container := n[1]-n[0]+1, n[3]-n[2]+1; {
		case slices.Max(n[:]) > 65535:
			return "use port numbers from 1 to 65535"
		case host < 1 || container < 1:
			return "a range ends before it starts; put the lower port first"
		case host != container && container > 1:
			return fmt.Sprintf("the ranges differ in length (%d on the host, %d in the container); make them equal",
				host, container)
		}
	}
	return `use HOST:CONTAINER in quotes, such as "8080:80"`
}

// checkFiles looks at the files of the top-level configs and secrets.
func (s *scanner) checkFiles(u *unit) {
	for _, section := range []string{"configs", "secrets"} {
		for _, kv := range pairs(child(u.root, section)) {
			file := child(kv[1], "file")
			if section == "secrets" && file != nil && (path.IsAbs(u.text(file)) || strings.HasPrefix(u.text(file), "~")) {
				continue // never read here; see secretValue
			}
			s.confine(u, "", section+"."+kv[0].Value+".file", file)
		}
	}
}

// confine checks that a file named in the unit lies in the tree. Whether it is there is asked when it is read.
func (s *scanner) confine(u *unit, service, what string, n *yaml.Node) {
	if n == nil || n.Kind != yaml.ScalarNode || u.lacks(n) {
		return
	}
	name := u.text(n)
	switch {
	case name == "" || name == "/dev/null":
		return
	case strings.HasPrefix(name, "~"):
		s.add(manifest.Error,
			"path-home", u.pos(n), service,
			"%s: %s: ~ is not expanded; commit the file and use a relative path", what, name)
		return
	case path.IsAbs(name):
		s.add(manifest.Error,
			"path-outside", u.pos(n), service,
			"%s: %s is a host path; commit the file and use a relative path", what, name)
		return
	}
	if _, err := s.tree.resolve(path.Join(u.base, name)); errors.Is(err, errOutside) {
		s.add(manifest.Error,
			"path-outside", u.pos(n), service,
			"%s: %s is outside the repository; commit the file and use a relative path", what, name)
	}
}

var mountOptions = []string{"ro", "rw", "nocopy", "z", "Z", "cached", "delegated", "consistent",
	"rprivate", "private", "rshared", "shared", "rslave", "slave"}

func (s *scanner) checkVolume(u *unit, service string, v *yaml.Node) {
	var kind, source string
	switch v.Kind {
	case yaml.ScalarNode:
		text := u.text(v)
		parsed, err := format.ParseVolume(text)
		if err != nil {
			s.add(manifest.Error, "volume",
				u.pos(v), service,
				"invalid volume %q (check for empty variables); use SOURCE:TARGET or SOURCE:TARGET:ro",
				shorten(text))
			return
		}
		if parts := strings.Split(text, ":"); len(parts) > 2 {
			for _, o := range strings.Split(parts[len(parts)-1], ",") {
				if !slices.Contains(mountOptions, o) {
					s.add(manifest.Error, "volume", u.pos(v),
						service, "volume %q: unknown option %q; %s", shorten(text), o, suggest(o, mountOptions))
				}
			}
		}
		if len(text) > 2 && text[1] == ':' && parsed.Target == text { // as Docker Compose reads it, too
			s.add(manifest.Error, "volume",
				u.pos(v), service,
				"volume %q is parsed as a Windows drive; use a volume name longer than one letter", shorten(text))
			return
		}
		kind, source = parsed.Type, parsed.Source
	case yaml.MappingNode:
		if k := child(v, "type"); k != nil {
			kind = u.text(k)
		}
		if src := child(v, "source"); src != nil {
			source = u.text(src)
		}
	}
	switch {
	case kind != types.VolumeTypeBind:
		return
	case source == "":
		s.add(manifest.Error, "volume", u.pos(v), service,
			"the bind mount has no source; set a repository or host path")
	case strings.HasPrefix(source, "~"):
		expanded := paths.ExpandUser(source)
		if !path.IsAbs(expanded) {
			expanded = s.tree.abs(path.Join(u.base, expanded))
		}
		s.homes[path.Clean(expanded)] = path.Join("home", strings.TrimLeft(strings.TrimPrefix(source, "~"), "/"))
	case path.IsAbs(source):
		s.hosts[path.Clean(source)] = true
		s.checkHostRoot(u, service, v, source)
	default:
		if _, err := s.tree.resolve(path.Join(u.base, source)); errors.Is(err, errOutside) {
			s.add(manifest.Error, "path-outside",
				u.pos(v), service,
				"mount source %s is outside the repository; use an absolute path for a host directory", source)
		}
	}
}

var remote = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9+.-]*://|^git@|\.git(#|$)`)

// followIncludes reads the files of `include`.
func (s *scanner) followIncludes(u *unit, trail []string) {
	for _, n := range items(child(u.root, "include")) {
		pathNode := n
		if n.Kind == yaml.MappingNode {
			pathNode = child(n, "path")
		}
		dirNode, envNode := child(n, "project_directory"), child(n, "env_file")
		if len(trail) > 1 && (dirNode != nil || envNode != nil) {
			s.errorf("include",
				u.pos(n), "project_directory and env_file are not supported in a nested include; "+
					"put a .env next to the included file")
			continue
		}
		var files []string
		var by []manifest.Pos
		for _, p := range u.whole(pathNode) {
			name := u.text(p)
			if remote.MatchString(name) {
				s.errorf("include-remote",
					u.pos(p), "include: remote file %s is not supported; copy it into the repository", name)
				continue
			}
			before := len(s.problems)
			s.confine(u, "", "include", p)
			if len(s.problems) == before && name != "" {
				files, by = append(files, path.Join(u.base, name)), append(by, u.pos(p))
			}
		}
		if len(files) == 0 || s.stopped() {
			continue
		}
		dir := path.Dir(files[0])
		if dirNode != nil {
			before := len(s.problems)
			s.confine(u, "", "include.project_directory", dirNode)
			if len(s.problems) > before {
				continue
			}
			dir = path.Join(u.base, u.text(dirNode))
		}
		vars, ok := s.includeVars(u, dir, envNode)
		if !ok {
			continue
		}
		for i, f := range files {
			s.reads[f] = true
			inc := s.visit(f, dir, vars, trail, by[i])
			if inc == nil {
				continue
			}
			if u.files += inc.files; u.files > s.limits.Units {
				if !s.full {
					s.errorf("limit", by[i],
						"the stack includes more than %d files, counting repeats; remove duplicate includes",
						s.limits.Units)
				}
				s.full = true
				return
			}
			u.includes = append(u.includes, inc)
		}
	}
}

// includeVars are the variables of an included file: those of the including one, and of its own .env or env_file where that has none.
func (s *scanner) includeVars(u *unit, dir string, envNode *yaml.Node) (*variables, bool) {
	values := map[string]string{}
	lookup := func(k string) (string, bool) {
		if v, ok := u.vars.lookup(k); ok {
			return v, true
		}
		v, ok := values[k]
		return v, ok
	}
	load := func(file string, by manifest.Pos, needed bool) bool {
		data, err := s.tree.read(file)
		if errors.Is(err, fs.ErrNotExist) && !needed {
			return true
		}
		if err != nil {
			s.unreadable(file, err, by)
			return false
		}
		s.envUser = "include:" + scopeFile(s.envDir, u.file)
		defer func() { s.envUser = "" }()
		_, ok := s.loadEnv(file, data, values, "", lookup, by)
		return ok
	}
	ok := true
	if envNode == nil {
		ok = load(path.Join(dir, dotenv.DotEnv), u.pos(child(u.root, "include")), false)
	}
	for _, e := range u.whole(envNode) {
		if u.text(e) == "/dev/null" {
			continue
		}
		before := len(s.problems)
		s.confine(u, "", "include.env_file", e)
		ok = ok && len(s.problems) == before && load(path.Join(u.base, u.text(e)), u.pos(e), true)
	}
	if len(values) == 0 {
		return u.vars, ok
	}
	maps.Copy(values, u.vars.values)
	return u.vars.with(values), ok
}

// followExtends reads the files that services extend.
func (s *scanner) followExtends(u *unit) {
	for _, kv := range u.services() {
		n := child(kv[1], "extends")
		if n == nil {
			continue
		}
		if n.Kind == yaml.ScalarNode {
			u.extends[kv[0].Value] = extension{unit: u, service: u.text(n)}
			continue
		}
		ref := child(n, "service")
		if ref == nil {
			continue // the schema check told
		}
		file := child(n, "file")
		if file == nil {
			u.extends[kv[0].Value] = extension{unit: u, service: u.text(ref)}
			continue
		}
		if u.lacks(file) {
			continue
		}
		if remote.MatchString(u.text(file)) {
			s.add(manifest.Error, "include-remote", u.pos(file), kv[0].Value,
				"extends: remote file %s is not supported; copy it into the repository", u.text(file))
			continue
		}
		before := len(s.problems)
		s.confine(u, kv[0].Value, "extends.file", file)
		if len(s.problems) > before {
			continue
		}
		name := path.Join(u.base, u.text(file))
		other := u // a file may extend its own services by name
		if name != u.file {
			s.reads[name] = true
			// A circle of files is fine as long as their services form none: only the service chain counts, see checkExtends.
			other = s.visit(name, path.Dir(name), u.vars, nil, u.pos(file))
		}
		u.extends[kv[0].Value] = extension{unit: other, service: u.text(ref)}
	}
}

// checkExtends follows the chain of each service to its end.
func (s *scanner) checkExtends(u *unit) {
	for _, kv := range u.services() {
		at, name := u, kv[0].Value
		seen := []string{}
		for {
			ext, ok := at.extends[name]
			if !ok || ext.unit == nil {
				break
			}
			step := at.file + ":" + name
			pos := at.pos(child(at.service(name), "extends"))
			if slices.Contains(seen, step) {
				s.add(manifest.Error,
					"extends-circle", pos, name,
					"extends cycle: %s; remove one extends", strings.Join(append(seen, step), " -> "))
				break
			}
			if seen = append(seen, step); len(seen) > maxExtendsDepth {
				s.stop(u.pos(kv[0]), "the extends chain is longer than %d services; shorten it", maxExtendsDepth)
				return
			}
			base := ext.unit.holder(ext.service)
			if base == nil {
				s.add(manifest.Error,
					"extends-missing", pos, name,
					"extends: service %q not found in %s; correct the name or the file", ext.service, ext.unit.file)
				break
			}
			copied := base.weigh(base.service(ext.service))
			if base != at { // compose-go copies the whole file, which is cheap compared with loading it
				copied.bytes += base.weigh(base.root).values
			}
			at, name = base, ext.service
			if !s.publish(pos, kv[0].Value, at.ports[name]) || !s.charge(copied, pos) {
				return
			}
		}
	}
	for _, inc := range u.includes {
		s.checkExtends(inc)
	}
}

// holder is the unit that has a service: this one, or one that it includes.
func (u *unit) holder(service string) *unit {
	if u.service(service) != nil {
		return u
	}
	for _, inc := range u.includes {
		if h := inc.holder(service); h != nil {
			return h
		}
	}
	return nil
}
