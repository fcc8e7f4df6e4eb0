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

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ProposedStack is an entry for stacks: in gitops.yaml.
type ProposedStack struct {
	Name     string   // empty if the default name is right
	Path     string   // relative to gitops.yaml
	Files    []string // relative to Path; empty if discovery selects them
	EnvFiles []string
	// Disabled says why the entry should not be enabled without review, such as that it is a variant
	// of another stack.
	Disabled string
}

// proposal is a possible stack while the files are grouped.
type proposal struct {
	*rendering
	isDiscovered bool // discovery finds exactly these files
	disabled     string
	shape        fileShape
}

// Propose groups the Compose files of a work tree, under any name, into stacks. It does not read
// gitops.yaml.
func Propose(ctx context.Context, o Options) ([]ProposedStack, error) {
	o.Settings = []byte{}
	l, plans, err := planStacks(ctx, o)
	if err != nil {
		return nil, err
	}
	for i := range plans {
		if p := &plans[i]; p.problem != nil && p.problem.Rule == "layout-several" {
			p.files, p.problem, p.isAmbiguous = l.preferredFiles(p.dir), nil, true
		}
	}
	rendered, err := l.surveyAll(ctx, plans)
	if err != nil {
		return nil, err
	}
	var all []*proposal
	for i, r := range rendered {
		isDiscovered := !plans[i].isAmbiguous && r.survey.localValue(envComposeFile) == ""
		all = append(all, &proposal{rendering: r, isDiscovered: isDiscovered, shape: l.shapeOf(r.found.Files[0])})
	}
	if all, err = l.groupFiles(ctx, all, l.unusedFiles(plans, rendered)); err != nil {
		return nil, err
	}
	return l.entriesFor(withoutIncluded(all)), nil
}

// preferredFiles selects among several standard files in the order of Docker Compose.
func (l *loading) preferredFiles(dir string) (files []string) {
	for _, names := range []string{
		"compose.yaml compose.yml docker-compose.yml docker-compose.yaml docker-stack.yml docker-stack.yaml",
		"compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml",
	} {
		for name := range strings.FieldsSeq(names) {
			if file := path.Join(dir, name); !l.absent(file) {
				files = append(files, file)
				break
			}
		}
	}
	return files
}

// localValue returns a variable of the stack's ignored .env.
func (s *StackSurvey) localValue(name string) string {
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

func (l *loading) shapeOf(file string) fileShape {
	shape := fileShape{stem: stemOf(file)}
	data, _ := l.fork().read(file) // rendering reports errors
	if root, _ := parseYAML(data); root != nil {
		shape.hasName = child(root, "name") != nil
		for _, service := range pairs(child(root, "services")) {
			shape.services = append(shape.services, service[0].Value)
		}
	}
	return shape
}

var (
	genericWords = regexp.MustCompile(`(?i)(^|[._-])(docker[._-])?(compose|stack)($|[._-])`)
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
func (l *loading) groupFiles(ctx context.Context, all []*proposal, unused []candidate) ([]*proposal, error) {
	if len(unused) > l.opts.Limits.Stacks {
		return nil, fmt.Errorf("the repository has more than %d Compose files; narrow the path", l.opts.Limits.Stacks)
	}
	// A base has a shorter name than its variants.
	slices.SortStableFunc(unused, func(a, b candidate) int { return len(stemOf(a.file)) - len(stemOf(b.file)) })
	for _, c := range unused {
		p := &proposal{shape: l.shapeOf(c.file)}
		var err error
		if p.rendering, err = l.surveyFiles(ctx, c.file); err != nil {
			return nil, err
		}
		if c.foreign != "" {
			p.disabled = "it is in " + c.foreign
		} else if auxiliaryWords.MatchString(p.shape.stem) {
			p.disabled = "its name suggests development or testing"
		}
		isMerged, err := l.relate(ctx, p, all)
		if err != nil {
			return nil, err
		}
		if !isMerged {
			all = append(all, p)
		}
	}
	return all, nil
}

func (l *loading) surveyFiles(ctx context.Context, files ...string) (*rendering, error) {
	return l.survey(ctx, plan{dir: path.Dir(files[0]), files: files, entry: stackEntry{Files: files}})
}

// incompleteRules are the errors of a file that needs another one before it.
var incompleteRules = []string{
	"image", "depends-on-unknown", "network-unknown", "secret-unknown", "config-unknown", "volume",
}

// maxBases bounds the stacks that an incomplete file is tried with.
const maxBases = 8

// relate compares a file with the stacks of its directory. NAME.override is merged into NAME. An
// overlay or a variant is disabled, because only its author knows whether it is in use.
func (l *loading) relate(ctx context.Context, p *proposal, all []*proposal) (isMerged bool, err error) {
	file := p.found.Files[0]
	bases := slices.DeleteFunc(slices.Clone(all), func(b *proposal) bool { return b.found.Dir != p.found.Dir })
	for _, base := range bases {
		if !base.isDiscovered && len(base.found.Files) == 1 && p.shape.stem == base.shape.stem+".override" {
			base.rendering, err = l.surveyFiles(ctx, base.found.Files[0], file)
			return true, err
		}
	}
	isIncomplete := slices.ContainsFunc(p.problems, func(problem manifest.Problem) bool {
		return problem.Severity == manifest.Error && slices.Contains(incompleteRules, problem.Rule)
	})
	for i := 0; isIncomplete && i < min(len(bases), maxBases); i++ {
		merged, err := l.surveyFiles(ctx, append(slices.Clone(bases[i].found.Files), file)...)
		if err != nil {
			return false, err
		}
		if merged.stack != nil {
			p.rendering = merged
			p.disabled = "it is an overlay for " + bases[i].found.Files[0] + "; to use it, copy files: to that entry"
			return false, nil
		}
	}
	for _, base := range bases {
		if base.disabled == "" && p.shape.isVariantOf(base.shape) {
			p.disabled = "it is a variant of " + base.found.Files[0]
			break
		}
	}
	return false, nil
}

// withoutIncluded drops the proposals that an enabled one includes or extends.
func withoutIncluded(all []*proposal) []*proposal {
	var enabled []*rendering
	for _, p := range all {
		if p.disabled == "" {
			enabled = append(enabled, p.rendering)
		}
	}
	kept, _ := withoutParts(enabled)
	return slices.DeleteFunc(all, func(p *proposal) bool {
		return p.disabled == "" && !slices.Contains(kept, p.rendering)
	})
}

// entriesFor gives each proposal a unique name. Discovered stacks come first and keep theirs.
func (l *loading) entriesFor(all []*proposal) []ProposedStack {
	enabledIn, taken := map[string]int{}, map[string]bool{}
	for _, p := range all {
		if p.disabled == "" {
			enabledIn[p.found.Dir]++
		}
	}
	var out []ProposedStack
	for _, p := range all {
		dir := p.found.Dir
		isAlone := p.disabled == "" && enabledIn[dir] == 1
		name := uniqueName(l.proposedName(p, isAlone), dir, taken)
		entry := ProposedStack{Path: relativeTo(l.base, dir), EnvFiles: l.proposedEnvFiles(p), Disabled: p.disabled}
		if !p.isDiscovered || name != p.found.Name {
			entry.Name = name
		}
		if !p.isDiscovered {
			for _, file := range p.found.Files {
				entry.Files = append(entry.Files, relativeTo(dir, file))
			}
		}
		out = append(out, entry)
	}
	slices.SortStableFunc(out, func(a, b ProposedStack) int { return strings.Compare(a.Path, b.Path) })
	return out
}

func relativeTo(dir, name string) string { return cmp.Or(scopeFile(dir, name), dotenv.DotEnv) }

func (l *loading) proposedName(p *proposal, isAlone bool) string {
	if isAlone || p.isDiscovered {
		data, _ := l.withIgnored().read(path.Join(p.found.Dir, dotenv.DotEnv))
		if m := projectNameLine.FindSubmatch(data); m != nil && !p.isDiscovered {
			return string(m[1])
		}
		return cmp.Or(p.survey.localValue(envProjectName), p.found.Name)
	}
	if p.shape.hasName {
		return p.found.Name
	}
	specific := strings.ReplaceAll(genericWords.ReplaceAllString(p.shape.stem, "-"), ".", "-")
	return cmp.Or(strings.Trim(specific, "-"), p.found.Name)
}

// uniqueName prefixes a taken name with the directories above it, and then numbers it.
func uniqueName(name, dir string, taken map[string]bool) string {
	name = cmp.Or(normalName(name), "stack")
	for ; taken[name] && dir != "."; dir = path.Dir(dir) {
		if prefix := normalName(path.Base(dir)); prefix != name && prefix != "" {
			name = prefix + "-" + name
		}
	}
	unique := name[:min(len(name), maxName)]
	for n := 2; taken[unique]; n++ {
		unique = fmt.Sprintf("%.*s-%d", maxName-len("-10000"), name, n)
	}
	taken[unique] = true
	return unique
}

// proposedEnvFiles adds a .env of a parent directory if it sets a variable that the stack lacks.
func (l *loading) proposedEnvFiles(p *proposal) []string {
	t, dir := l.withIgnored(), p.found.Dir
	for _, missing := range p.survey.Missing {
		if file := envFileAbove(t, dir, missing.Name); file != "" {
			files := []string{relativeTo(dir, file)}
			if _, err := t.stat(path.Join(dir, dotenv.DotEnv)); err == nil {
				files = append(files, dotenv.DotEnv)
			}
			return files
		}
	}
	return nil
}
