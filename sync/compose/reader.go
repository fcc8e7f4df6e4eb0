package compose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/dockerclient"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Reader reads Compose files. It is the default reader of [render.Load].
type Reader struct{}

var _ interface {
	render.DefaultReader
	render.ProblemFilter
	render.ExampleProvider
} = Reader{}

// Format implements [render.Reader].
func (Reader) Format() render.Format {
	return render.Format{
		Name: "compose", Title: "Compose", FileNames: "compose.yaml or docker-compose.yml", MainFiles: mainFiles,
	}
}

// FilterProblems removes the notices about unread proxy labels if a service of any stack can read them.
func (Reader) FilterProblems(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem {
	return dockerclient.DropProxyNotices(b, problems)
}

// Read implements [render.Reader].
func (Reader) Read(ctx context.Context, in *render.Input, out *render.Result) {
	defer envfile.SilenceLibrary()()
	r := &stackReader{in: in, plan: &in.Plan, result: out, scanner: newScanner(in.Values)}
	r.read(ctx)
	in.Report.Problems = r.problems
}

// stackReader reads one stack.
type stackReader struct {
	in      *render.Input
	plan    *render.Plan
	result  *render.Result
	scanner *scanner

	project  string // empty unless the stack has a second name
	platform string // for the services that name none
	// problems are the ones to report. Those of the scanner are left out if they may only follow from another.
	problems []manifest.Problem
}

func (c *stackReader) read(ctx context.Context) {
	s, p := c.scanner, c.plan
	p.Files = c.withOverrides(*p)
	c.result.Found.Files, c.result.EnvFiles = p.Files, envFilesOf(*p)
	c.nameFromText()
	vars := c.configure()
	if p.Problem != nil {
		return
	}
	decryptionErrors := s.DecryptionErrors()
	s.scan(p.Files, p.Dir, vars)
	c.result.Includes, c.result.Unparsed = sortedKeys(s.reads), s.unread
	if len(decryptionErrors) > 0 { // other problems may only follow from the missing values
		c.problems = append(c.problems, decryptionErrors...)
		return
	}
	c.problems = slices.Concat(c.problems, s.Problems, s.VariableProblems(vars))
	if manifest.HasErrors(c.problems) || s.Stopped() || !c.nameFromYAML() {
		return
	}
	s.Stack, s.Problems = c.result.Found.Name, nil
	if project := s.mergeFiles(ctx, c.in, cmp.Or(c.project, s.Stack), vars); project != nil {
		c.convert(project, vars)
	}
	c.problems = append(c.problems, s.Problems...)
}

// convert turns the merged project into the stack.
func (c *stackReader) convert(project *types.Project, vars *variables.Set) {
	if n, limit := len(project.Services)+len(project.DisabledServices), c.in.Tree.Limits.Services; n > limit {
		c.scanner.Errorf("limit", manifest.Pos{File: c.plan.Files[0]},
			"the stack has %d services, more than the limit of %d; split it", n, limit)
		return
	}
	if name, isOwn := strings.CutPrefix(c.in.EnabledService(), c.result.Found.Name+"/"); isOwn {
		enableService(project, name)
	}
	setDefaultPlatform(project, c.platform)
	converter := newConverter(c, project, vars)
	if c.project != converter.Out.Name {
		converter.Out.Project = c.project
	}
	if converter.convertStack() {
		c.result.Stack = converter.Out
	}
	c.result.FormerMounts = converter.former
}

// withOverrides returns the files of a plan, followed by those that gitops.yaml adds in this cluster.
func (c *stackReader) withOverrides(p render.Plan) []string {
	return slices.Concat(p.Files, c.in.Settings.OverrideFiles(p.Dir))
}

// nameFromText names the stack without parsing its files, so that a broken stack keeps its name.
func (c *stackReader) nameFromText() {
	p, r := c.plan, c.result
	r.Found.Name, r.NamePos = p.Name, c.in.Settings.Pos()
	if p.Name != "" {
		return
	}
	r.NamePos = manifest.Pos{File: p.Dir}
	for _, f := range p.Files {
		r.NamePos.File = p.Files[0]
		data, err := c.in.Tree.Read(f)
		if err != nil {
			continue
		}
		if name, line := topName(data); name != "" && !strings.Contains(name, "$") {
			r.Found.Name, r.NamePos = projectName(name), manifest.Pos{File: f, Line: line}
		}
	}
	if len(r.Found.Name) > settings.MaxNameLength { // it is refused later, but still reaches the Raft log
		r.Found.Name = diag.Shorten(r.Found.Name)
	}
	if r.Found.Name == "" {
		r.Found.Name = c.in.DefaultName(p.Dir)
	}
}

// nameFromYAML reads the top-level name as Compose does, with its variables. It reports whether the name is valid.
func (c *stackReader) nameFromYAML() bool {
	r := c.result
	for _, u := range c.scanner.tops {
		if n := yamlfile.Child(u.root, "name"); c.plan.Name == "" && n != nil && u.text(n) != "" {
			r.Found.Name, r.NamePos = projectName(u.text(n)), u.pos(n)
		}
	}
	name := r.Found.Name
	if settings.IsStackName(name) {
		return true
	}
	r.Found.Name = diag.Shorten(name)
	c.problems = append(c.problems, manifest.Problem{
		Severity: manifest.Error, Rule: "stack-name", File: r.NamePos.File, Line: r.NamePos.Line,
		Message: fmt.Sprintf("invalid stack name %.80q; set a top-level name of at most %d lowercase letters, "+
			"digits, - and _, starting with a letter or digit", name, settings.MaxNameLength),
	})
	return false
}

// projectName returns the name that Compose makes of a top-level name. One that has no such form is refused later.
func projectName(written string) string {
	return cmp.Or(loader.NormalizeProjectName(written), written)
}
