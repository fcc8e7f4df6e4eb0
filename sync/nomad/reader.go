// Package nomad reads Nomad job files. Each group becomes a service, and each of its tasks a container.
//
// gitops-render evaluates the HCL. A field that the converter does not read is looked up in the table of passive.go,
// and refused if it is not there.
package nomad

import (
	"context"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The rules of this package's problems.
const (
	RuleSyntax  = "nomad-syntax"
	RuleField   = "nomad-field"
	RuleIgnored = "nomad-ignored"
)

// Reader implements [render.Reader].
type Reader struct{ asked map[string]bool }

// Format implements [render.Reader].
func (Reader) Format() render.Format { return render.Format{Name: "nomad", Title: "Nomad job"} }

func isVarFile(file string) bool { return strings.HasSuffix(strings.TrimSuffix(file, ".hcl"), "vars") }

// Detect implements [render.Reader].
func (Reader) Detect(dir render.Dir) (files []string, _ *manifest.Problem) {
	for _, e := range dir.Entries {
		if !e.IsDir() && slices.Contains([]string{".nomad", ".hcl", ".job", ".vars"}, path.Ext(e.Name())) {
			files = append(files, path.Join(dir.Path, e.Name()))
		}
	}
	return files, nil
}

// Read implements [render.Reader].
func (r Reader) Read(ctx context.Context, in *render.Input, out *render.Result) {
	b := in.NewBuilder()
	if len(in.Plan.Files) > in.Tree.Limits.Units {
		b.Stop(in.Settings.Pos(), "the stack has more than %d files; split it", in.Tree.Limits.Units)
		return
	}
	req := renderer.HCLRequest{Variables: in.Variables(in.Values.Stored)}
	for name, value := range maps.Clone(req.Variables) {
		req.Variables[strings.TrimPrefix(name, "NOMAD_VAR_")] = value
	}
	var jobs []renderer.NamedFile
	for _, file := range in.Plan.Files {
		if data, err := in.Tree.Read(file); err != nil {
			b.Unreadable(file, err, in.Settings.Pos())
		} else if at := packSyntax.FindIndex(data); at != nil && !ownDelimiters.Match(data) {
			b.Errorf(RuleSyntax, manifest.Pos{File: file, Line: diag.LineAt(data, at[0])},
				"this is part of a Nomad pack, which is not supported; commit the job that `nomad-pack render` prints")
		} else if isVarFile(file) {
			req.VarFiles = append(req.VarFiles, renderer.NamedFile{Name: file, Data: data})
			maps.DeleteFunc(req.Variables, func(name, value string) bool {
				return in.Values.IsOfCommit(name, value) && envfile.LineOf(data, name) > 0
			})
		} else {
			jobs = append(jobs, renderer.NamedFile{Name: file, Data: fillLevant(b, file, string(data))})
		}
	}
	if len(jobs) == 0 && b.Errors == 0 {
		b.Errorf(RuleSyntax, in.Settings.Pos(), "the stack has only variable files; list its job under files:")
	}
	for i, isReadable := 0, b.Errors == 0; isReadable && i < len(jobs); i++ {
		req.Job = jobs[i]
		if root := evaluate(ctx, in, req); root != nil {
			file := &fields.File{
				Name: req.Job.Name, Format: "nomad", Report: in.Report, Asked: r.asked, RefuseSealed: in.Values.RefuseSealed,
			}
			groupBareTasks(root)
			readJob(b, file.Adopt(root).Get("job"))
			root.ReportUnread(passive)
		}
	}
	out.Stack = b.Build()
}

var (
	levantField   = regexp.MustCompile(`\[\[-? *\.([\w.]+) *-?\]\]`)
	packSyntax    = regexp.MustCompile(`(?m)^[^#\n]*\[\[-? *(var|meta|template) +"|^pack *\{`)
	ownDelimiters = regexp.MustCompile(`left_delimiter\s*=\s*"\[\[`)
	hclEscaper    = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`, "${", "$${", "%{", "%%{")
)

// fillLevant replaces each [[ .a.b ]] of a job that was written for Levant with the variable a_b.
func fillLevant(b *render.Builder, file, text string) (out []byte) {
	if ownDelimiters.MatchString(text) {
		return []byte(text)
	}
	for i, line := range strings.SplitAfter(text, "\n") {
		pos := manifest.Pos{File: file, Line: i + 1}
		out = append(out, levantField.ReplaceAllStringFunc(line, func(field string) string {
			name := strings.ReplaceAll(levantField.FindStringSubmatch(field)[1], ".", "_")
			value, ok := b.Resources.Variable(name)
			if !ok {
				b.Errorf(RuleSyntax, pos, "the variable %s is not set, which %s stands for; add it under vars: in gitops.yaml", name, field)
			}
			if !b.Charge(diag.Weight{Bytes: len(value)}, pos) {
				return ""
			}
			return hclEscaper.Replace(value)
		})...)
	}
	return out
}

func runRenderer(ctx context.Context, in *render.Input, req renderer.HCLRequest) (renderer.Response, error) {
	return renderer.Run(ctx, renderer.Request{HCL: &req}, func(name string) renderer.PathInfo {
		data, err := in.Tree.Read(path.Join(path.Dir(req.Job.Name), name))
		if err != nil {
			return renderer.PathInfo{Error: err.Error()}
		}
		return renderer.PathInfo{Data: data}
	})
}

// evaluate returns the content of a job file, or nil after an error.
func evaluate(ctx context.Context, in *render.Input, req renderer.HCLRequest) *fields.Node {
	res, err := runRenderer(ctx, in, req)
	switch pos := errorPos(req, res); {
	case err != nil:
		in.SkipCache()
		in.Report.Errorf(RuleSyntax, pos, "%v", err)
	case !checkSealed(ctx, in, req, res):
	case res.Error != "":
		in.Report.Errorf(RuleSyntax, pos, "%s", res.Error)
	case in.Report.Charge(res.Tree.Weight(), pos):
		return res.Tree
	}
	return nil
}
