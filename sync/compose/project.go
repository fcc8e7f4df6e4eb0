package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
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

func (c *stackReader) deployedAs(name string) manifest.DeployedStack {
	return c.in.FindDeployed(func(d manifest.DeployedStack) bool { return d.Name == name })
}

// deployedHere returns the stack that was deployed from this directory, unless another entry of
// gitops.yaml claims it.
func (c *stackReader) deployedHere() manifest.DeployedStack {
	dir, file := c.result.Found.Dir, c.in.Settings.File
	return c.in.FindDeployed(func(d manifest.DeployedStack) bool {
		return d.Dir == dir && !file.IsSecondName(d.Name) && !slices.ContainsFunc(file.Stacks, func(e settings.Stack) bool {
			return e.Name == d.Name && len(e.Files) > 0
		})
	})
}

// configure updates the plan and the stack's name, and returns the variables for interpolation.
func (c *stackReader) configure() *variables.Set {
	p, r, s := c.plan, c.result, c.scanner
	sourceSets := c.in.SourceVariables()
	projectName := c.identify(sourceSets)
	s.Stack = r.Found.Name
	ownSets := c.in.StackVariables(s.Stack)
	s.UseSets(slices.Concat(sourceSets, ownSets), c.in.Base)
	if len(ownSets) > 0 {
		p.Name = s.Stack // its own variables must not rename it
	}
	env, all := c.readVariables(s)
	if s.Stored[envComposeFile] != "" {
		c.selectFiles(env)
	}
	if p.HasSecondName {
		projectName = c.findProject(env, all)
		c.project = projectName
	}
	c.checkSettings(env, all)
	r.Includes, r.Unparsed = sortedKeys(s.reads), s.unread
	if s.Needs != nil {
		s.Needs.Values = all
		s.Needs.Inputs.Variables = maps.Clone(all) // Compose sets the project's name itself
		s.Needs.Inputs.Profiles = c.in.Profiles()
	}
	all[envProjectName] = projectName
	return variables.New(all)
}

// findProject returns the Compose project of a stack with a second name: the name that Docker Compose would give it.
// A stack that is deployed as a project of its own stays one, because the names of its volumes derive from that.
func (c *stackReader) findProject(env, all map[string]string) string {
	if deployed := c.deployedAs(c.plan.Name); deployed.Name != "" && deployed.Project == "" {
		return deployed.Name
	}
	ofDirectory := c.in.DefaultName(c.plan.Dir)
	all[envProjectName] = ofDirectory
	for _, name := range []string{c.plan.FirstName, env[envProjectName], c.expandedName(all), ofDirectory} {
		if settings.IsStackName(name) {
			return name
		}
	}
	return c.plan.Name
}

// readVariables returns all variables, and those that can be project settings: the ones from env
// files and from the cluster.
func (c *stackReader) readVariables(s *scanner) (env, all map[string]string) {
	overrides := c.in.Variables(s.Stored)
	maps.DeleteFunc(overrides, c.in.Values.IsOfCommit) // env files override those
	env = map[string]string{}
	maps.Copy(env, c.in.Values.Commit)
	for _, source := range c.envSources() {
		s.Needs.AddProjectFile(source.File, s.ReadEnv(source, env, variables.New(overrides).Lookup))
	}
	maps.Copy(env, s.Stored)
	all = maps.Clone(env)
	maps.Copy(all, overrides)
	return env, all
}

func (c *stackReader) envSources() []stackvalues.EnvSource {
	var out []stackvalues.EnvSource
	for _, name := range c.plan.Entry.EnvFiles {
		by := c.in.Settings.Pos()
		out = append(out, stackvalues.EnvSource{File: inDirectory(c.scanner.EnvDir, name), Required: true, By: by})
	}
	if len(out) > 0 {
		return out
	}
	for _, dir := range slices.Compact([]string{c.plan.Dir, c.scanner.EnvDir}) { // COMPOSE_FILE can make them differ
		file := path.Join(dir, dotenv.DotEnv)
		out = append(out, stackvalues.EnvSource{File: file, By: manifest.Pos{File: file}})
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
func (c *stackReader) identify(sourceSets []manifest.VariableSet) string {
	p, r := c.plan, c.result
	draft := newScanner(stackvalues.NewResolver(diag.NewReporter(c.in.Tree), p.Dir))
	draft.SkipDecryption = true
	draft.UseSets(sourceSets, c.in.Base)
	delete(draft.Stored, envProjectName) // one name cannot apply to all stacks of a source
	env, all := c.readVariables(draft)
	isBroken := draft.Errors > 0 || len(manifest.Placeholders(env[envComposeFile])) > 0
	if isBroken { // the files that it names must not become stacks meanwhile
		c.scanner.unread, _ = c.scanner.Tree.Read(path.Join(p.Dir, dotenv.DotEnv))
	} else if c.selectFiles(env) {
		c.nameFromText()
	}
	unexpanded, wanted := r.Found.Name, env[envProjectName]
	if p.Name != "" {
		return p.Name
	}
	all[envProjectName] = unexpanded
	r.Found.Name = cmp.Or(c.expandedName(all), unexpanded)
	mayDiffer := len(p.Entry.Files) == 0 && (wanted != "" || isBroken)
	if !mayDiffer || c.deployedAs(r.Found.Name).Name != "" {
		return unexpanded
	}
	if !settings.IsStackName(wanted) {
		wanted = ""
	}
	p.Name = cmp.Or(c.deployedHere().Name, p.Entry.Name, wanted)
	r.Found.Name = cmp.Or(p.Name, r.Found.Name)
	return cmp.Or(p.Name, unexpanded)
}

// expandedName returns the valid top-level name of the stack's files, or "".
func (c *stackReader) expandedName(values map[string]string) string {
	for _, file := range slices.Backward(c.plan.Files) {
		data, _ := c.scanner.Tree.Read(file) // the scan reports the error
		if written, _ := topName(data); written != "" {
			if name, _ := variables.New(values).Expand(written, manifest.Pos{}); settings.IsStackName(projectName(name)) {
				return projectName(name)
			}
			break
		}
	}
	return ""
}

// selectFiles applies COMPOSE_FILE and reports whether that changed the plan. Files that gitops.yaml
// or the caller list take precedence, like docker compose --file.
func (c *stackReader) selectFiles(env map[string]string) bool {
	p, list, dir := c.plan, env[envComposeFile], c.scanner.EnvDir
	if list == "" || c.in.HasListedFiles() {
		return false
	}
	next, elsewhere := *p, map[string]bool{}
	next.Files = nil
	for _, name := range strings.SplitN(list, cmp.Or(env[envSeparator], ":"), c.in.Tree.Limits.Units+1) {
		file := inDirectory(dir, strings.TrimSpace(name))
		next.Files, elsewhere[path.Dir(file)] = append(next.Files, file), path.Dir(file) != dir
	}
	next.Files, next.Problem = c.withOverrides(next), nil
	if first := path.Dir(next.Files[0]); checkout.IsInside(first) {
		next.Dir = first
	}
	if slices.Equal(next.Files, p.Files) && p.Problem == nil {
		return false
	}
	if stack := c.deployedWithoutFiles(elsewhere); stack != "" {
		c.ignore(envComposeFile, "stack %s was deployed without it; list the files under stacks: in %s to apply it",
			stack, settings.FileName)
		c.result.IsNotAStack = p.Problem != nil && p.Problem.Rule == projectFileRule
		return false
	}
	*p, c.result.Found.Files = next, next.Files
	for _, file := range next.Files {
		c.scanner.reads[file] = true
	}
	return true
}

// deployedWithoutFiles returns a deployed stack that applying COMPOSE_FILE would change or absorb.
func (c *stackReader) deployedWithoutFiles(dirs map[string]bool) string {
	switch here := c.deployedHere(); {
	case slices.Contains(here.Ignores, envComposeFile):
		return here.Name
	case here.Name != "":
		return ""
	}
	return c.in.FindDeployed(func(d manifest.DeployedStack) bool { return dirs[d.Dir] }).Name
}

// checkSettings reports the settings that have no effect, and selects the default platform.
func (c *stackReader) checkSettings(env, all map[string]string) {
	s, name := c.scanner, c.result.Found.Name
	for _, key := range manifest.ProjectSettings {
		if len(s.Sealed.Find(all[key])) > 0 {
			s.Errorf(stackvalues.RuleSealed, c.positionOf(key), "%s configures the project and cannot be sealed; "+
				"leave it unencrypted with `sops --unencrypted-regex`", key)
		}
	}
	if wanted := env[envProjectName]; wanted != "" && wanted != cmp.Or(c.project, name) {
		c.ignore(envProjectName, "the stack keeps the name %s; set name and path under stacks: in %s to change it",
			name, settings.FileName)
	}
	switch platform := env[envPlatform]; {
	case platform == "":
	case slices.Contains(c.deployedAs(name).Ignores, envPlatform):
		c.ignore(envPlatform, "the stack was deployed without it; set platform in its services")
	default:
		c.platform = platform
	}
}

func (c *stackReader) positionOf(key string) manifest.Pos {
	sources := c.envSources()
	file := sources[len(sources)-1].File
	data, _ := c.scanner.Tree.Read(file) // a stored setting has no line
	return manifest.Pos{File: file, Line: envfile.LineOf(data, key)}
}

// ignore reports a setting without effect. The cluster recognizes the notice by its rule and first
// word; see [manifest.DeployedStack].
func (c *stackReader) ignore(key, format string, args ...any) {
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
