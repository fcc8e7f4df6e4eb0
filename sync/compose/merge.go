package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// mergeFiles lets compose-go merge the files. It returns nil after reporting an error.
func (s *scanner) mergeFiles(ctx context.Context, in *render.Input, name string, vars *variables.Set) (project *types.Project) {
	p := &in.Plan
	// compose-go panics on some values that its schema lets through.
	defer func() {
		if v := recover(); v != nil {
			project = nil
			s.Errorf("compose", manifest.Pos{File: p.Files[0]},
				"the Compose loader failed on this stack: %s", s.cleanMessage(fmt.Sprint(v)))
		}
	}()
	details := types.ConfigDetails{WorkingDir: s.Tree.Abs(p.Dir), Environment: maps.Clone(vars.Values)}
	for _, u := range s.tops {
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: s.Tree.Abs(u.file)})
	}
	var unknown []loader.UnsupportedAttribute
	configure := func(o *loader.Options) {
		o.SetProjectName(name, true)
		// Each file is already validated. compose-go's check would report one random error, without a line.
		o.SkipValidation = true
		o.SkipConsistencyCheck = true
		// env_file and label_file are read here, inside the tree only.
		o.SkipResolveEnvironment = true
		o.SkipResolveLabels = true
		isSeparator := func(r rune) bool { return r == ',' || r == ' ' }
		o.Profiles = append(in.Profiles(), strings.FieldsFunc(vars.Values["COMPOSE_PROFILES"], isSeparator)...)
		o.Interpolate.Substitute = s.substituteCommitted
		loader.WithSupportedAttributes(accepted(), func(found []loader.UnsupportedAttribute) { unknown = found })(o)
	}
	opts := loader.ToOptions(&details, []func(*loader.Options){configure})
	model, err := loader.LoadModelWithContext(ctx, details, configure)
	if err := cmp.Or(ctx.Err(), err); err != nil {
		s.reportLoaderError(p, err)
		return nil
	}
	s.reportUnsupported(unknown)
	delete(model, "version")
	s.ReplaceCiphertext(model)
	project, err = loader.ModelToProject(model, opts, details)
	if err != nil {
		s.reportLoaderError(p, err)
		return nil
	}
	return project
}

// reportUnsupported reports the attributes that are not on compose-go's allow list.
func (s *scanner) reportUnsupported(unknown []loader.UnsupportedAttribute) {
	seen := map[manifest.Problem]bool{}
	for _, a := range unknown {
		parts := a.Path.Parts()
		a := answer(a.Path)
		key := strings.Join(slices.DeleteFunc(slices.Clone(parts), func(p string) bool { return p == "[]" }), ".")
		service := ""
		if parts[0] == "services" && len(parts) > 2 {
			service = parts[1]
			key = strings.TrimPrefix(key, "services."+service+".")
		}
		p := a.finding(key)
		pos, _ := s.Locate(parts...)
		p.Stack, p.Service, p.File, p.Line = s.Stack, service, pos.File, pos.Line
		if !seen[p] {
			seen[p] = true
			s.Problems = append(s.Problems, p)
		}
	}
}

// reportLoaderError turns an error of compose-go into a problem.
func (s *scanner) reportLoaderError(p *render.Plan, err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		s.Errorf("compose", manifest.Pos{File: p.Files[0]}, "rendering was canceled")
		return
	}
	if list, ok := strings.CutPrefix(err.Error(), "decoding failed due to the following error(s):"); ok {
		s.reportDecodingErrors(p, list)
		return
	}
	text := s.cleanMessage(err.Error())
	pos := manifest.Pos{File: p.Files[0]}
	service := ""
	if m := mentionedPath.FindStringSubmatch(text); m != nil {
		parts := strings.FieldsFunc(m[0], func(r rune) bool { return r == '.' || r == '[' || r == ']' })
		if at, _ := s.Locate(parts...); at.Line > 0 {
			pos = at
		}
		if parts[0] == "services" && len(parts) > 1 {
			service = parts[1]
		}
	}
	s.Add(manifest.Error, "compose", pos, service, "%s", text)
}

var decodingError = regexp.MustCompile(`^'([^']+)' (.*)$`)

// reportDecodingErrors reports each value that does not parse, such as a duration, a size or a command.
func (s *scanner) reportDecodingErrors(p *render.Plan, list string) {
	for _, line := range strings.Split(list, "\n") {
		line = strings.TrimSpace(line)
		m := decodingError.FindStringSubmatch(line)
		if m == nil {
			if line != "" {
				s.Errorf("schema", manifest.Pos{File: p.Files[0]}, "%s", s.cleanMessage(line))
			}
			continue
		}
		parts := strings.FieldsFunc(m[1], func(r rune) bool { return r == '.' || r == '[' || r == ']' })
		pos, _ := s.Locate(parts...)
		service := ""
		if parts[0] == "services" && len(parts) > 1 {
			service = parts[1]
		}
		what := strings.TrimPrefix(s.cleanMessage(m[2]), "time: ")
		for _, w := range []struct{ has, hint string }{
			{"strconv.", "not a number"},
			{" overflows uint", "must not be negative"},
			{"in duration", what + "; use a duration such as 1m30s"},
			{"invalid duration", what + "; use a duration such as 1m30s"},
			{"invalid size", what + "; use a size such as 512m"},
			{"invalid suffix", what + "; use a size such as 512m"},
			{"invalid command line", "unterminated quote in the command; close it, or write the command as a list"},
		} {
			if strings.Contains(what, w.has) {
				what = w.hint
				break
			}
		}
		s.Add(manifest.Error, "schema", pos, service, "%s: %s", strings.Join(parts, "."), what)
	}
}

var mentionedPath = regexp.MustCompile(`\b(services|networks|volumes|configs|secrets)[.\[][A-Za-z0-9_.\-\[\]]+`)

// cleanMessage removes the location of the checkout from a message, and joins its lines.
func (s *scanner) cleanMessage(text string) string {
	text = strings.ReplaceAll(text, s.Tree.Root+"/", "")
	text = strings.ReplaceAll(text, s.Tree.Root, ".")
	text = strings.TrimSuffix(text, ": invalid compose project")
	return strings.Join(strings.Fields(text), " ")
}
