package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies the settings that Docker Compose reads from a project's .env. Earlier versions
// ignored them, so a deployed stack keeps its name, files and platform.

const (
	envProjectName = "COMPOSE_PROJECT_NAME"
	envComposeFile = "COMPOSE_FILE"
	envSeparator   = "COMPOSE_PATH_SEPARATOR"
	envPlatform    = "DOCKER_DEFAULT_PLATFORM"

	projectFileRule = "layout-compose-file"
)

// Discovery matches text, so that it still finds a stack whose .env is broken.
var (
	composeFileLine = regexp.MustCompile(`(?m)^\x{FEFF}?[ \t]*(?:export +)?COMPOSE_FILE *[=:] *["']?[^\s"'#]`)
	projectNameLine = regexp.MustCompile(`(?m)^\x{FEFF}?[ \t]*(?:export +)?COMPOSE_PROJECT_NAME *[=:] *["']?([\w-]+)`)
)

// pickByEnv makes a stack of a directory whose .env sets COMPOSE_FILE. Applying that clears the problem.
func (l *loading) pickByEnv(dir string) ([]string, *manifest.Problem) {
	file := path.Join(dir, dotenv.DotEnv)
	data, _ := l.fork().read(file)
	if !composeFileLine.Match(data) {
		return nil, nil
	}
	return []string{file}, &manifest.Problem{
		Severity: manifest.Error, Rule: projectFileRule, File: file, Line: lineOf(data, envComposeFile),
		Message: "COMPOSE_FILE cannot be read; check the file's syntax, and do not encrypt this value",
	}
}

// projectSetup determines the name, files and variables of one stack.
type projectSetup struct {
	*loading
	plan     *plan
	result   *rendering
	scanner  *scanner
	problems []manifest.Problem
}

// dependOn returns the result of a query and invalidates the cached rendering when that changes.
func dependOn[T any](c *projectSetup, query func(*loading) T) T {
	result := query(c.loading)
	c.result.conditions = append(c.result.conditions, func(l *loading) bool {
		return reflect.DeepEqual(result, query(l))
	})
	return result
}

// findDeployed returns the first deployed stack that matches, or the zero value.
func (c *projectSetup) findDeployed(matches func(manifest.DeployedStack) bool) manifest.DeployedStack {
	return dependOn(c, func(l *loading) manifest.DeployedStack {
		if i := slices.IndexFunc(l.deployed(), matches); i >= 0 {
			return l.deployed()[i]
		}
		return manifest.DeployedStack{}
	})
}

func (c *projectSetup) deployedAs(name string) manifest.DeployedStack {
	return c.findDeployed(func(d manifest.DeployedStack) bool { return d.Name == name })
}

// deployedHere returns the stack that was deployed from this directory, unless another entry of
// gitops.yaml claims it.
func (c *projectSetup) deployedHere() manifest.DeployedStack {
	dir, entries := c.result.found.Dir, c.settings.Stacks
	return c.findDeployed(func(d manifest.DeployedStack) bool {
		return d.Dir == dir && !slices.ContainsFunc(entries, func(e stackEntry) bool {
			return e.Name == d.Name && len(e.Files) > 0
		})
	})
}

// configure updates the plan and the rendering's name, and returns the variables for interpolation.
func (l *loading) configure(p *plan, r *rendering, s *scanner) *variables {
	c := &projectSetup{loading: l, plan: p, result: r, scanner: s}
	s.envDir, s.ageKeys, s.skipDecryption, s.needs = p.dir, l.opts.Values.AgeKeys, l.opts.SkipDecryption, l.needs
	if strict := cmp.Or(p.entry.StrictVariables, &l.settings.StrictVariables); *strict {
		s.unsetLevel = manifest.Error
	}
	projectName := c.identify()
	name := r.found.Name
	s.stack = name
	s.useSets(dependOn(c, func(l *loading) []manifest.VariableSet { return l.setsOf(name) }), l.base)
	if len(l.sets[name]) > 0 {
		p.name = name // its own variables must not rename it
	}
	settings, all := c.readVariables(s)
	if s.stored[envComposeFile] != "" {
		c.selectFiles(settings)
	}
	c.checkSettings(settings, all)
	r.problems, r.reads, r.unread = append(r.problems, c.problems...), sortedKeys(s.reads), s.unread
	all[envProjectName] = projectName
	if s.needs != nil {
		s.needs.values = all
	}
	return newVariables(all)
}

// readVariables returns all variables, and those that can be project settings: the ones from env
// files and from the cluster.
func (c *projectSetup) readVariables(s *scanner) (settings, all map[string]string) {
	overrides := c.vars(c.plan.entry, nil)
	maps.Copy(overrides, s.stored)
	maps.Copy(overrides, c.opts.Vars)
	settings = map[string]string{}
	for _, source := range c.envSources() {
		s.needs.addProjectFile(source.file, s.readEnv(source, settings, newVariables(overrides).lookup))
	}
	maps.Copy(settings, s.stored)
	all = maps.Clone(settings)
	maps.Copy(all, overrides)
	return settings, all
}

func (c *projectSetup) envSources() []envSource {
	var out []envSource
	for _, name := range c.plan.entry.EnvFiles {
		by := manifest.Pos{File: c.settingsPath(), Line: c.plan.line}
		out = append(out, envSource{file: inDirectory(c.scanner.envDir, name), required: true, by: by})
	}
	if len(out) > 0 {
		return out
	}
	for _, dir := range slices.Compact([]string{c.plan.dir, c.scanner.envDir}) { // COMPOSE_FILE can make them differ
		file := path.Join(dir, dotenv.DotEnv)
		out = append(out, envSource{file: file, by: manifest.Pos{File: file}})
	}
	return out
}

// inDirectory resolves a relative path. An absolute path stays absolute, so the tree rejects it.
func inDirectory(dir, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(dir, name)
}

// identify selects the files and the name, on which the stack's stored variables depend. It decrypts
// nothing, and returns the value of ${COMPOSE_PROJECT_NAME}.
func (c *projectSetup) identify() string {
	p, r := c.plan, c.result
	draft := newScanner(c.scanner.tree, c.opts.Limits, "")
	draft.envDir, draft.skipDecryption = p.dir, true
	draft.useSets(c.setsOf(""), c.base)
	delete(draft.stored, envProjectName) // one name cannot apply to all stacks of a source
	settings, all := c.readVariables(draft)
	isBroken := draft.errors > 0 || len(manifest.Placeholders(settings[envComposeFile])) > 0
	if isBroken { // the files that it names must not become stacks meanwhile
		c.scanner.unread, _ = c.scanner.tree.read(path.Join(p.dir, dotenv.DotEnv))
	} else if c.selectFiles(settings) {
		r.found.Name = p.name
		c.name(*p, c.scanner.tree, r)
	}
	unexpanded, wanted := r.found.Name, settings[envProjectName]
	if p.name != "" {
		return p.name
	}
	all[envProjectName] = unexpanded
	r.found.Name = cmp.Or(c.expandedName(all), unexpanded)
	mayDiffer := len(p.entry.Files) == 0 && (wanted != "" || isBroken)
	if !mayDiffer || c.deployedAs(r.found.Name).Name != "" {
		return unexpanded
	}
	if !isStackName(wanted) {
		wanted = ""
	}
	p.name = cmp.Or(c.deployedHere().Name, p.entry.Name, wanted)
	r.found.Name = cmp.Or(p.name, r.found.Name)
	return cmp.Or(p.name, unexpanded)
}

func isStackName(name string) bool {
	return name != "" && normalName(name) == name && len(name) <= maxName
}

// expandedName returns the valid top-level name of the stack's files, or "".
func (c *projectSetup) expandedName(values map[string]string) string {
	for _, file := range slices.Backward(c.plan.files) {
		data, _ := c.scanner.tree.read(file) // the scan reports the error
		if written, _ := topName(data); written != "" {
			if name, _ := newVariables(values).expand(written, manifest.Pos{}); isStackName(name) {
				return name
			}
			break
		}
	}
	return ""
}

// selectFiles applies COMPOSE_FILE and reports whether that changed the plan. Files that gitops.yaml
// or the caller list take precedence, like docker compose --file.
func (c *projectSetup) selectFiles(settings map[string]string) bool {
	p, list, dir := c.plan, settings[envComposeFile], c.scanner.envDir
	if list == "" || len(p.entry.Files)+len(c.opts.Files) > 0 {
		return false
	}
	next, elsewhere := *p, map[string]bool{}
	next.files = nil
	for _, name := range strings.SplitN(list, cmp.Or(settings[envSeparator], ":"), c.opts.Limits.Units+1) {
		file := inDirectory(dir, strings.TrimSpace(name))
		next.files, elsewhere[path.Dir(file)] = append(next.files, file), path.Dir(file) != dir
	}
	next.files, next.problem = c.withOverrides(next), nil
	if first := path.Dir(next.files[0]); c.tree.inside(first) && !path.IsAbs(first) {
		next.dir = first
	}
	if slices.Equal(next.files, p.files) && p.problem == nil {
		return false
	}
	if stack := c.deployedWithoutFiles(elsewhere); stack != "" {
		c.ignore(envComposeFile, "stack %s was deployed without it; list the files under stacks: in %s to apply it",
			stack, settingsFile)
		c.result.dropped = p.problem != nil && p.problem.Rule == projectFileRule
		return false
	}
	*p, c.result.found.Files = next, next.files
	for _, file := range next.files {
		c.scanner.reads[file] = true
	}
	return true
}

// deployedWithoutFiles returns a deployed stack that applying COMPOSE_FILE would change or absorb.
func (c *projectSetup) deployedWithoutFiles(dirs map[string]bool) string {
	switch here := c.deployedHere(); {
	case slices.Contains(here.Ignores, envComposeFile):
		return here.Name
	case here.Name != "":
		return ""
	}
	return c.findDeployed(func(d manifest.DeployedStack) bool { return dirs[d.Dir] }).Name
}

// checkSettings reports the settings that have no effect, and selects the default platform.
func (c *projectSetup) checkSettings(settings, all map[string]string) {
	s, name := c.scanner, c.result.found.Name
	for _, key := range manifest.ProjectSettings {
		if len(s.sealed.find(all[key])) > 0 {
			s.errorf(sealedRule, c.positionOf(key), "%s configures the project and cannot be sealed; "+
				"leave it unencrypted with `sops --unencrypted-regex`", key)
		}
	}
	if wanted := settings[envProjectName]; wanted != "" && wanted != name {
		c.ignore(envProjectName, "the stack keeps the name %s; set name and path under stacks: in %s to change it",
			name, settingsFile)
	}
	switch platform := settings[envPlatform]; {
	case platform == "":
	case slices.Contains(c.deployedAs(name).Ignores, envPlatform):
		c.ignore(envPlatform, "the stack was deployed without it; set platform in its services")
	default:
		c.plan.platform = platform
	}
}

func (c *projectSetup) positionOf(key string) manifest.Pos {
	sources := c.envSources()
	file := sources[len(sources)-1].file
	data, _ := c.scanner.tree.read(file) // a stored setting has no line
	return manifest.Pos{File: file, Line: lineOf(data, key)}
}

// ignore reports a setting without effect. The cluster recognizes the notice by its rule and first
// word; see [manifest.DeployedStack].
func (c *projectSetup) ignore(key, format string, args ...any) {
	pos := c.positionOf(key)
	c.problems = append(c.problems, manifest.Problem{
		Severity: manifest.Notice, Rule: "key-no-effect", File: pos.File, Line: pos.Line,
		Message: key + " is ignored: " + fmt.Sprintf(format, args...),
	})
}

func setDefaultPlatform(project *types.Project, platform string) {
	for name, service := range project.Services {
		if service.Platform == "" && platform != "" {
			service.Platform = platform
			project.Services[name] = service
		}
	}
}
