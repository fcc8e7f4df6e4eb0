package nomad

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file keeps the placeholder of a sealed variable from deciding anything. The job is evaluated again with the
// real values, and must give the same result. Only a position leaves that evaluation, because its tree and its errors
// may hold the values.

// maxSuspects limits the evaluations that look for the variable that made a difference.
const maxSuspects = 8

// checkSealed reports whether res, the result of req, holds for the real values of the sealed variables too.
func checkSealed(ctx context.Context, in *render.Input, req renderer.HCLRequest, res renderer.Response) bool {
	values := sealedValuesOf(in, req)
	if len(values) == 0 {
		return true
	}
	pos, differs, err := compareRevealed(ctx, in, req, res, values)
	if err != nil {
		in.SkipCache()
		in.Report.Errorf(RuleSyntax, manifest.Pos{File: req.Job.Name},
			"the job could not be evaluated with its sealed values; look for a loop, or try again")
		return false
	}
	if !differs {
		return true
	}
	suspects := slices.Sorted(maps.Keys(values))
	for _, p := range suspects[:min(len(suspects), maxSuspects)] {
		if len(suspects) == 1 {
			break
		}
		if at, differs, _ := compareRevealed(ctx, in, req, res, manifest.SealedValues{p: values[p]}); differs && at == pos {
			suspects = []string{p}
		}
	}
	var names []string
	for _, p := range suspects {
		names = append(names, in.Values.Sealed.Name(p))
	}
	in.Report.Errorf(stackvalues.RuleSealed, pos, "the result depends on the sealed value of %s, which a job can only "+
		"pass on; store the result instead, use a template, or if the value is not secret, run "+
		"`gitopsctl var set --stack %s --plain %s=VALUE`",
		strings.Join(names, " or "), in.Report.Stack, names[0])
	return false
}

// sealedValuesOf returns the known sealed values that a job may use.
func sealedValuesOf(in *render.Input, req renderer.HCLRequest) manifest.SealedValues {
	texts := []string{string(req.Job.Data)} // Levant's fields are filled in already
	for name, text := range req.Variables {
		if bytes.Contains(req.Job.Data, []byte(name)) {
			texts = append(texts, text)
		}
	}
	values := manifest.SealedValues{}
	for _, p := range in.Values.Sealed.Find(strings.Join(texts, " ")) {
		if value := in.Values.Sealed.Value(p); value != "" {
			values[p] = value
		}
	}
	return values
}

// compareRevealed evaluates a job with some real values, and returns the first place at which that differs from res.
func compareRevealed(
	ctx context.Context, in *render.Input, req renderer.HCLRequest, res renderer.Response, values manifest.SealedValues,
) (pos manifest.Pos, differs bool, _ error) {
	interpolations := manifest.SealedValues{} // valid in quotes and in heredocs
	for p, value := range values {
		interpolations[p] = `${"` + hclEscaper.Replace(value) + `"}`
	}
	req.Job.Data, req.Variables = []byte(interpolations.Reveal(string(req.Job.Data))), maps.Clone(req.Variables)
	for name, text := range req.Variables {
		req.Variables[name] = values.Reveal(text)
	}
	revealed, err := runRenderer(ctx, in, req)
	switch {
	case err != nil:
		return pos, false, err
	case res.Error != "":
		return errorPos(req, res), revealed.Error == "" || errorPos(req, revealed) != errorPos(req, res), nil
	case revealed.Error != "":
		return errorPos(req, revealed), true, nil
	}
	line := firstDifference(res.Tree, revealed.Tree, values)
	return manifest.Pos{File: req.Job.Name, Line: line}, line > 0, nil
}

// firstDifference returns the line at which two trees differ after the values are filled in, or 0.
func firstDifference(sealed, revealed *fields.Node, values manifest.SealedValues) int {
	isSame := func(a, b string) bool { return norm.NFC.String(values.Reveal(a)) == b } // HCL normalizes its strings
	if !isSame(sealed.Key, revealed.Key) || !isSame(sealed.Text, revealed.Text) ||
		!slices.EqualFunc(sealed.Labels, revealed.Labels, isSame) ||
		sealed.IsList != revealed.IsList || sealed.IsObject != revealed.IsObject {
		return min(sealed.Line, revealed.Line)
	}
	shared := min(len(sealed.Children), len(revealed.Children))
	for i := range shared {
		if line := firstDifference(sealed.Children[i], revealed.Children[i], values); line > 0 {
			return line
		}
	}
	if extra := slices.Concat(sealed.Children[shared:], revealed.Children[shared:]); len(extra) > 0 {
		return extra[0].Line
	}
	return 0
}

func errorPos(req renderer.HCLRequest, res renderer.Response) manifest.Pos {
	return manifest.Pos{File: cmp.Or(res.File, req.Job.Name), Line: res.Line}
}
