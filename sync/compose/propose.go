package compose

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// ProposedStack is an entry for stacks: in gitops.yaml.
type ProposedStack struct {
	Name     string   // empty if the default name is right
	Path     string   // relative to gitops.yaml
	Files    []string // relative to Path; empty if discovery selects them
	EnvFiles []string
	Profiles []string
	// Exclude is the directory of an overlay that discovery would take for a stack.
	Exclude string
	// Disabled says why the entry should not be enabled without review, such as that it is a variant
	// of another stack.
	Disabled string

	// IsVariant is set if it is disabled as a variant or an overlay of another file in its directory.
	IsVariant bool
	// AllFiles is like Files, but also has those that discovery selects.
	AllFiles []string
	// Project is the name that the stack would have alone. UniqueName differs from it if another entry has that name.
	Project, UniqueName string
}

// proposal is a possible stack while the files are grouped.
type proposal struct {
	*render.Rendering
	isDiscovered bool // discovery finds exactly these files
	disabled     string
	isVariant    bool
	shape        fileShape
	exclude      string
}

// proposer groups the files of one tree.
type proposer struct{ *render.Loader }

// Propose groups the Compose files of a work tree, under any name, into stacks. It does not read
// gitops.yaml.
func Propose(ctx context.Context, o Options) ([]ProposedStack, error) {
	o.Settings = []byte{}
	loader, plans, err := render.Open(ctx, withDefaultReader(o))
	if err != nil {
		return nil, err
	}
	l, isAmbiguous := proposer{loader}, make([]bool, len(plans))
	for i := range plans {
		if p := &plans[i]; p.Problem != nil && p.Problem.Rule == severalFilesRule {
			p.Files, p.Problem, isAmbiguous[i] = l.preferredFiles(p.Dir), nil, true
		}
	}
	rendered, err := l.SurveyAll(ctx, plans)
	if err != nil {
		return nil, err
	}
	var all []*proposal
	for i, r := range rendered {
		isDiscovered := !isAmbiguous[i] && localValue(r.Survey, envComposeFile) == ""
		all = append(all, &proposal{Rendering: r, isDiscovered: isDiscovered, shape: l.shapeOf(r.Found.Files[0])})
	}
	if err := l.relateToParents(ctx, all); err != nil {
		return nil, err
	}
	if all, err = l.groupFiles(ctx, all, l.UnusedFiles(plans, rendered)); err != nil {
		return nil, err
	}
	commented := l.findCommentedIncludes(all)
	all = withoutIncluded(all)
	for _, p := range all {
		if by := commented[p.Found.Files[0]]; by != "" && p.disabled == "" {
			p.disabled = "its line in " + by + " is commented out"
			if p.isDiscovered {
				p.exclude = relativeTo(l.Base(), p.Found.Dir)
			}
			p.isDiscovered = false
		}
	}
	return l.entriesFor(all), nil
}

// commentedFile matches an entry of include, or the file of extends, in a comment.
var commentedFile = regexp.MustCompile(`(?m)^[ \t]*#[# \t]*(?:-|(?:-[ \t]*)?path:|file:)[ \t]*["']?([^\s"':]+\.ya?ml)["']?(?:\s|$)`)

// findCommentedIncludes maps the files that are switched off in that way to the files that would include them.
func (l proposer) findCommentedIncludes(all []*proposal) map[string]string {
	commented := map[string]string{}
	for _, p := range all {
		for _, file := range p.Found.Files {
			data, _ := l.Tree().Read(file) // rendering reports errors
			for _, match := range commentedFile.FindAllSubmatch(data, -1) {
				name := path.Join(path.Dir(file), string(match[1]))
				if p.disabled == "" && !slices.Contains(p.Found.Files, name) {
					commented[name] = file
				}
			}
		}
	}
	return commented
}

// preferredFiles selects among several standard files in the order of Docker Compose.
func (l proposer) preferredFiles(dir string) (files []string) {
	for _, names := range []string{
		"compose.yaml compose.yml docker-compose.yml docker-compose.yaml docker-stack.yml docker-stack.yaml",
		"compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml",
	} {
		for name := range strings.FieldsSeq(names) {
			if file := path.Join(dir, name); !l.Tree().IsAbsent(file) {
				files = append(files, file)
				break
			}
		}
	}
	return files
}

// localValue returns a variable of the stack's ignored .env.
func localValue(s *StackSurvey, name string) string {
	for _, set := range s.Local {
		for _, v := range set.Variables {
			if set.File == "" && v.Name == name {
				return v.Value
			}
		}
	}
	return ""
}

// fileShape is what grouping needs to know about a file.
type fileShape struct {
	stem     string
	hasName  bool
	services []string
}

func stemOf(file string) string { return strings.TrimSuffix(path.Base(file), path.Ext(file)) }

func (l proposer) shapeOf(file string) fileShape {
	shape := fileShape{stem: stemOf(file)}
	data, _ := l.Tree().Read(file) // rendering reports errors
	if root, _ := yamlfile.Parse(data); root != nil {
		shape.hasName = yamlfile.Child(root, "name") != nil
		for _, service := range yamlfile.Pairs(yamlfile.Child(root, "services")) {
			shape.services = append(shape.services, service[0].Value)
		}
	}
	return shape
}

var (
	genericWords = regexp.MustCompile(`(?i)(^|[._-])(docker[._-])?(compose|stack)($|[._-])`)
	overrideWord = regexp.MustCompile(`(?i)(^|[._-])overrides?($|[._-])`)
	// auxiliaryWords mark a file that is not meant for servers.
	auxiliaryWords = regexp.MustCompile(
		`(?i)(^|[._-])(dev|development|local|ci|tests?|example|sample|template)($|[._-])`)
)

// isVariantOf reports whether a file looks like another version of the same application.
func (f fileShape) isVariantOf(base fileShape) bool {
	shared := 0
	for _, name := range f.services {
		if slices.Contains(base.services, name) {
			shared++
		}
	}
	isGeneric := slices.ContainsFunc(stems, func(stem string) bool { return strings.HasPrefix(f.stem, stem) })
	return shared > 0 && (isGeneric || strings.HasPrefix(f.stem, base.stem))
}

// groupFiles adds a proposal for each file that discovery did not use.
func (l proposer) groupFiles(ctx context.Context, all []*proposal, unused []render.Candidate) ([]*proposal, error) {
	if limit := l.Tree().Limits.Stacks; len(unused) > limit {
		return nil, fmt.Errorf("the repository has more than %d Compose files; narrow the path", limit)
	}
	// A base has a shorter name than its variants.
	unused = slices.Clone(unused)
	slices.SortStableFunc(unused, func(a, b render.Candidate) int { return len(stemOf(a.File)) - len(stemOf(b.File)) })
	for _, c := range unused {
		p := &proposal{shape: l.shapeOf(c.File)}
		var err error
		if p.Rendering, err = l.surveyFiles(ctx, c.File); err != nil {
			return nil, err
		}
		if c.Foreign != "" {
			p.disabled = "it is in " + c.Foreign
		} else if auxiliaryWords.MatchString(p.shape.stem) {
			p.disabled = "its name suggests development or testing"
		}
		isMerged, err := l.relate(ctx, p, all)
		if err != nil {
			return nil, err
		}
		if p.disabled == "" && overrideWord.MatchString(p.shape.stem) {
			p.disabled = "it overrides a file that is not here"
		}
		if !isMerged {
			all = append(all, p)
		}
	}
	return all, nil
}

func (l proposer) surveyFiles(ctx context.Context, files ...string) (*render.Rendering, error) {
	return l.SurveyStack(ctx, l.PlanFiles(files...))
}

// incompleteRules are the errors of a file that needs another one before it.
var incompleteRules = []string{
	"image", "depends-on-unknown", "network-unknown", "secret-unknown", "config-unknown", "volume",
}

// maxBases bounds the stacks that an incomplete file is tried with.
const maxBases = 8

// relate compares a file with the stacks of its directory. NAME.override is merged into NAME. An
// overlay or a variant is disabled, because only its author knows whether it is in use.
func (l proposer) relate(ctx context.Context, p *proposal, all []*proposal) (isMerged bool, err error) {
	file := p.Found.Files[0]
	bases := slices.DeleteFunc(slices.Clone(all), func(b *proposal) bool { return b.Found.Dir != p.Found.Dir })
	for _, base := range bases {
		if !base.isDiscovered && len(base.Found.Files) == 1 && p.shape.stem == base.shape.stem+".override" {
			base.Rendering, err = l.surveyFiles(ctx, base.Found.Files[0], file)
			return true, err
		}
	}
	wasEnabled := p.disabled == ""
	if isOverlay, err := l.tryAsOverlay(ctx, p, bases); isOverlay || err != nil {
		p.isVariant = wasEnabled
		return false, err
	}
	for _, base := range bases {
		if base.disabled == "" && p.shape.isVariantOf(base.shape) {
			p.disabled = "it is a variant of " + base.Found.Files[0]
			p.isVariant = wasEnabled
			break
		}
	}
	return false, nil
}

// tryAsOverlay disables an incomplete file that renders on top of one of the bases.
func (l proposer) tryAsOverlay(ctx context.Context, p *proposal, bases []*proposal) (bool, error) {
	isIncomplete := slices.ContainsFunc(p.Problems, func(problem manifest.Problem) bool {
		return problem.Severity == manifest.Error && slices.Contains(incompleteRules, problem.Rule)
	})
	for i := 0; isIncomplete && i < min(len(bases), maxBases); i++ {
		merged, err := l.surveyFiles(ctx, slices.Concat(bases[i].Found.Files, p.Found.Files)...)
		if err != nil {
			return false, err
		}
		if merged.Stack != nil {
			p.Rendering, p.isDiscovered = merged, false
			p.disabled = "it is an overlay for " + bases[i].Found.Files[0] + "; to use it, copy files: to that entry"
			return true, nil
		}
	}
	return false, nil
}

// relateToParents finds the discovered stacks that are overlays of a stack in a directory above them.
func (l proposer) relateToParents(ctx context.Context, all []*proposal) error {
	for _, p := range all {
		dir := p.Found.Dir
		var bases []*proposal
		for parent := dir; parent != "."; {
			parent = path.Dir(parent)
			isBase := func(b *proposal) bool { return b.Found.Dir == parent && b.disabled == "" }
			if i := slices.IndexFunc(all, isBase); i >= 0 {
				bases = append(bases, all[i])
			}
		}
		if isOverlay, err := l.tryAsOverlay(ctx, p, bases); err != nil {
			return err
		} else if isOverlay {
			p.exclude = relativeTo(l.Base(), dir)
		}
	}
	return nil
}

// withoutIncluded drops the proposals that an enabled one includes or extends.
func withoutIncluded(all []*proposal) []*proposal {
	var enabled []*render.Rendering
	for _, p := range all {
		if p.disabled == "" {
			enabled = append(enabled, p.Rendering)
		}
	}
	kept, _ := render.WithoutParts(enabled)
	return slices.DeleteFunc(slices.Clone(all), func(p *proposal) bool {
		return p.disabled == "" && !slices.Contains(kept, p.Rendering)
	})
}

// entriesFor gives each proposal a unique name. Discovered stacks come first and keep theirs.
func (l proposer) entriesFor(all []*proposal) []ProposedStack {
	enabledIn, taken := map[string]int{}, map[string]bool{}
	for _, p := range all {
		if p.disabled == "" {
			enabledIn[p.Found.Dir]++
		}
	}
	var out []ProposedStack
	for _, p := range all {
		dir := p.Found.Dir
		isAlone := p.disabled == "" && enabledIn[dir] == 1
		project := settings.NormalizeName(l.proposedName(p, isAlone))
		name := uniqueName(project, dir, taken)
		entry := ProposedStack{Path: relativeTo(l.Base(), dir), EnvFiles: l.proposedEnvFiles(p), Disabled: p.disabled}
		entry.Exclude = p.exclude
		if !p.isDiscovered || name != p.Found.Name {
			entry.Name = name
		}
		entry.IsVariant = p.isVariant
		entry.Project = project
		entry.UniqueName = name
		for _, file := range p.Found.Files {
			entry.AllFiles = append(entry.AllFiles, relativeTo(dir, file))
		}
		if !p.isDiscovered {
			entry.Files = entry.AllFiles
		}
		out = append(out, entry)
	}
	slices.SortStableFunc(out, func(a, b ProposedStack) int { return strings.Compare(a.Path, b.Path) })
	return out
}

func relativeTo(dir, name string) string {
	return cmp.Or(stackvalues.ScopeFile(dir, name), dotenv.DotEnv)
}

func (l proposer) proposedName(p *proposal, isAlone bool) string {
	if isAlone || p.isDiscovered {
		data, _ := l.Tree().WithIgnored().Read(path.Join(p.Found.Dir, dotenv.DotEnv))
		if m := projectNameLine.FindSubmatch(data); m != nil && !p.isDiscovered {
			return string(m[1])
		}
		return cmp.Or(localValue(p.Survey, envProjectName), p.Found.Name)
	}
	if p.shape.hasName {
		return p.Found.Name
	}
	specific := strings.ReplaceAll(genericWords.ReplaceAllString(p.shape.stem, "-"), ".", "-")
	return cmp.Or(strings.Trim(specific, "-"), p.Found.Name)
}

// uniqueName prefixes a taken name with the directories above it, and then numbers it.
func uniqueName(name, dir string, taken map[string]bool) string {
	name = cmp.Or(settings.NormalizeName(name), "stack")
	for ; taken[name] && dir != "."; dir = path.Dir(dir) {
		if prefix := settings.NormalizeName(path.Base(dir)); prefix != name && prefix != "" {
			name = prefix + "-" + name
		}
	}
	return settings.UnusedName(name, taken)
}

// proposedEnvFiles adds a .env of a parent directory if it sets a variable that the stack lacks.
func (l proposer) proposedEnvFiles(p *proposal) []string {
	t, dir := l.Tree().WithIgnored(), p.Found.Dir
	for _, missing := range p.Survey.Missing {
		if file := envFileAbove(t, dir, missing.Name); file != "" {
			files := []string{relativeTo(dir, file)}
			if _, err := t.Stat(path.Join(dir, dotenv.DotEnv)); err == nil {
				files = append(files, dotenv.DotEnv)
			}
			return files
		}
	}
	return nil
}
