package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// render makes the stack of a plan. What is wrong is in the rendering; it has no error of its own.
func (l *loading) render(ctx context.Context, p plan, t *checkout) *rendering {
	defer silence()()
	r := &rendering{declared: p.declared, blobs: map[string]manifest.BlobRef{}}
	r.found = manifest.FoundStack{Name: p.name, Dir: p.dir, Files: p.files}
	s := newScanner(t, l.opts.Limits, "")
	p.files = l.withOverrides(p)
	r.found.Files = p.files
	l.name(p, t, r)
	vars := l.configure(&p, r, s)
	defer func() {
		r.problems = append(r.problems, ignoredNotice(sortedKeys(t.hidden))...)
		for i := range r.problems {
			r.problems[i].Stack = r.found.Name
			s.taint.mask(&r.problems[i])
		}
		r.problems = distinct(r.problems)
		if manifest.HasErrors(r.problems) {
			r.stack, r.blobs = nil, nil
		}
	}()
	if p.problem != nil {
		r.problems = append(r.problems, *p.problem)
		return r
	}
	decryptionErrors := s.decryptionErrors()
	s.scan(p.files, p.dir, vars)
	r.reads, r.unread = slices.Sorted(maps.Keys(s.reads)), s.unread
	if len(decryptionErrors) > 0 { // other problems may only follow from the missing values
		r.problems = append(r.problems, decryptionErrors...)
		return r
	}
	r.problems = append(r.problems, s.problems...)
	r.problems = append(r.problems, s.variableProblems(vars)...)
	if manifest.HasErrors(r.problems) || s.stopped() {
		return r
	}
	if l.rename(p, r, s, vars); manifest.HasErrors(r.problems) {
		return r
	}
	s.stack, s.problems = r.found.Name, nil
	project := s.project(ctx, l, p, r.found.Name, vars)
	if n := serviceCount(project); n > l.opts.Limits.Services {
		s.errorf("limit", manifest.Pos{File: p.files[0]},
			"the stack has %d services, more than the limit of %d; split it", n, l.opts.Limits.Services)
	} else if project != nil {
		setDefaultPlatform(project, p.platform)
		c := &converter{scanner: s, loader: l, plan: p, project: project, vars: vars, blobs: r.blobs}
		if r.stack = c.stack(); r.stack != nil {
			c.seal()
			c.checkRouteSecrets()
		}
		r.former = c.former
	}
	r.problems = append(r.problems, s.problems...)
	if r.stack != nil && !manifest.HasErrors(r.problems) {
		r.problems = append(r.problems, manifest.Validate(r.stack)...)
	}
	return r
}

// distinct merges problems that differ only in their service, as those of a shared anchor do.
func distinct(all []manifest.Problem) []manifest.Problem {
	var out []manifest.Problem
	seen := map[manifest.Problem]int{}
	for _, p := range all {
		key := p
		key.Service = ""
		if at, ok := seen[key]; !ok {
			seen[key] = len(out)
			out = append(out, p)
		} else if out[at].Service != p.Service {
			out[at] = key
		}
	}
	return out
}

func serviceCount(p *types.Project) int {
	if p == nil {
		return 0
	}
	return len(p.Services) + len(p.DisabledServices)
}

// withOverrides adds the files that gitops.yaml gives for this cluster.
func (l *loading) withOverrides(p plan) []string {
	files := slices.Clone(p.files)
	for _, f := range p.entry.Clusters[l.opts.Cluster].Files {
		files = append(files, path.Join(p.dir, f))
	}
	return files
}

// name gives the rendering its name before the files are known to read: so a broken stack is still known by it.
func (l *loading) name(p plan, t *checkout, r *rendering) {
	r.named = manifest.Pos{File: l.settingsPath(), Line: p.line}
	if r.found.Name != "" {
		return
	}
	r.named = manifest.Pos{File: p.dir}
	for _, f := range p.files {
		r.named.File = p.files[0]
		data, err := t.read(f)
		if err != nil {
			continue
		}
		if n, line := topName(data); n != "" && !strings.Contains(n, "$") {
			r.found.Name, r.named = n, manifest.Pos{File: f, Line: line}
		}
	}
	if len(r.found.Name) > maxName { // it is refused; as it is, the log would have to keep it
		r.found.Name = shorten(r.found.Name)
	}
	if r.found.Name == "" {
		r.found.Name = cmp.Or(l.dirName(p.dir), path.Base(p.dir)) // of other letters only: it is refused by that name, and the other stacks go on
	}
}

// rename reads name: as Compose does, with its variables.
func (l *loading) rename(p plan, r *rendering, s *scanner, vars *variables) {
	if p.name == "" {
		for _, u := range s.tops {
			if n := child(u.root, "name"); n != nil && u.text(n) != "" {
				r.found.Name, r.named = u.text(n), u.pos(n)
			}
		}
	}
	if name := r.found.Name; name == "" || normalName(name) != name || len(name) > maxName {
		r.found.Name = shorten(name)
		r.problems = append(r.problems, manifest.Problem{Severity: manifest.Error, Rule: "stack-name", File: r.named.File, Line: r.named.Line,
			Message: fmt.Sprintf("invalid stack name %.80q; set a top-level name of at most %d lowercase letters, "+
				"digits, - and _, starting with a letter or digit", name, maxName)})
	}
}

// maxName is the most that a stack's or service's name may have: as much as a DNS label.
const maxName = 63

// project lets compose-go merge the files. Nil means that a Problem tells why not.
func (s *scanner) project(ctx context.Context, l *loading, p plan, name string, vars *variables) (project *types.Project) {
	// compose-go panics on some values that its schema lets through.
	defer func() {
		if v := recover(); v != nil {
			project = nil
			s.errorf("compose",
				manifest.Pos{File: p.files[0]}, "the Compose loader failed on this stack: %s", s.scrub(fmt.Sprint(v)))
		}
	}()
	details := types.ConfigDetails{WorkingDir: s.tree.abs(p.dir), Environment: maps.Clone(vars.values)}
	for _, f := range p.files {
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: s.tree.abs(f)})
	}
	var unknown []loader.UnsupportedAttribute
	configure := func(o *loader.Options) {
		o.SetProjectName(name, true)
		// Each file was validated by itself, with lines; and compose-go's own check reports any one error, at random.
		o.SkipValidation = true
		o.SkipConsistencyCheck = true
		// env_file and label_file are read here, inside the tree only.
		o.SkipResolveEnvironment = true
		o.SkipResolveLabels = true
		o.Profiles = append(l.profiles(p.entry), strings.FieldsFunc(vars.values["COMPOSE_PROFILES"], func(r rune) bool { return r == ',' || r == ' ' })...)
		o.Interpolate.Substitute = s.substituteCommitted
		loader.WithSupportedAttributes(accepted(), func(found []loader.UnsupportedAttribute) { unknown = found })(o)
	}
	opts := loader.ToOptions(&details, []func(*loader.Options){configure})
	model, err := loader.LoadModelWithContext(ctx, details, configure)
	if err := cmp.Or(ctx.Err(), err); err != nil {
		s.composeError(p, err)
		return nil
	}
	s.report(model, unknown)
	delete(model, "version")
	s.replaceCiphertext(model)
	project, err = loader.ModelToProject(model, opts, details)
	if err != nil {
		s.composeError(p, err)
		return nil
	}
	return project
}

// report turns the attributes that compose-go's allow-list found into Problems.
func (s *scanner) report(model map[string]any, unknown []loader.UnsupportedAttribute) {
	seen := map[manifest.Problem]bool{}
	for _, a := range unknown {
		parts := a.Path.Parts()
		if isMacvlanKey(model, parts) {
			continue
		}
		a := answer(a.Path)
		key := strings.Join(slices.DeleteFunc(slices.Clone(parts), func(p string) bool { return p == "[]" }), ".")
		service := ""
		if parts[0] == "services" && len(parts) > 2 {
			service = parts[1]
			key = strings.TrimPrefix(key, "services."+service+".")
		}
		p := a.finding(key)
		pos, _ := s.locate(parts...)
		p.Stack, p.Service, p.File, p.Line = s.stack, service, pos.File, pos.Line
		if !seen[p] {
			seen[p] = true
			s.problems = append(s.problems, p)
		}
	}
}

// RuleBuildOnly is the rule of a service whose image can be neither pulled nor built.
const RuleBuildOnly = "build-only"

// composeError makes a Problem of an error of compose-go.
func (s *scanner) composeError(p plan, err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		s.errorf("compose", manifest.Pos{File: p.files[0]}, "rendering was canceled")
		return
	}
	if list, ok := strings.CutPrefix(err.Error(), "decoding failed due to the following error(s):"); ok {
		s.decodingErrors(p, list)
		return
	}
	text := s.scrub(err.Error())
	pos := manifest.Pos{File: p.files[0]}
	service := ""
	if m := mentioned.FindStringSubmatch(text); m != nil {
		parts := strings.FieldsFunc(m[0], func(r rune) bool { return r == '.' || r == '[' || r == ']' })
		if at, _ := s.locate(parts...); at.Line > 0 {
			pos = at
		}
		if parts[0] == "services" && len(parts) > 1 {
			service = parts[1]
		}
	}
	s.add(manifest.Error, "compose", pos, service, "%s", text)
}

var decodingError = regexp.MustCompile(`^'([^']+)' (.*)$`)

// decodingErrors makes a Problem of each value that is not what its key wants: a time, an amount, a command.
func (s *scanner) decodingErrors(p plan, list string) {
	for _, line := range strings.Split(list, "\n") {
		line = strings.TrimSpace(line)
		m := decodingError.FindStringSubmatch(line)
		if m == nil {
			if line != "" {
				s.errorf("schema", manifest.Pos{File: p.files[0]}, "%s", s.scrub(line))
			}
			continue
		}
		parts := strings.FieldsFunc(m[1], func(r rune) bool { return r == '.' || r == '[' || r == ']' })
		pos, _ := s.locate(parts...)
		service := ""
		if parts[0] == "services" && len(parts) > 1 {
			service = parts[1]
		}
		what := strings.TrimPrefix(s.scrub(m[2]), "time: ")
		for _, w := range []struct{ has, say string }{
			{"strconv.", "not a number"}, {" overflows uint", "must not be negative"}, {"in duration",
				what + "; use a duration such as 1m30s"}, {"invalid duration", what + "; use a duration such as 1m30s"},
			{"invalid size", what + "; use a size such as 512m"},
			{"invalid suffix", what + "; use a size such as 512m"},
			{"invalid command line", "unterminated quote in the command; close it, or write the command as a list"},
		} {
			if strings.Contains(what, w.has) {
				what = w.say
				break
			}
		}
		s.add(manifest.Error, "schema", pos, service, "%s: %s", strings.Join(parts, "."), what)
	}
}

var mentioned = regexp.MustCompile(`\b(services|networks|volumes|configs|secrets)[.\[][A-Za-z0-9_.\-\[\]]+`)

// scrub takes the checkout's place on this machine out of a text, and joins its lines.
func (s *scanner) scrub(text string) string {
	text = strings.ReplaceAll(text, s.tree.root+"/", "")
	text = strings.ReplaceAll(text, s.tree.root, ".")
	text = strings.TrimSuffix(text, ": invalid compose project")
	return strings.Join(strings.Fields(text), " ")
}

// silence keeps compose-go's warnings from the process's log: each of them is a Problem here. They go through the one global logger of
// logrus, so another library's words are lost for as long as a file renders, some milliseconds.
func silence() (restore func()) {
	quiet.Lock()
	defer quiet.Unlock()
	if quiet.users++; quiet.users == 1 {
		quiet.out = logrus.StandardLogger().Out
		logrus.SetOutput(io.Discard)
	}
	return func() {
		quiet.Lock()
		defer quiet.Unlock()
		if quiet.users--; quiet.users == 0 {
			logrus.SetOutput(quiet.out)
		}
	}
}

var quiet struct {
	sync.Mutex
	users int
	out   io.Writer
}
