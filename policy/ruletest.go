package policy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/open-policy-agent/opa/v1/ast"
	"github.com/open-policy-agent/opa/v1/storage/inmem"
	"github.com/open-policy-agent/opa/v1/tester"
	"github.com/open-policy-agent/opa/v1/topdown"
)

// TestResult is the result of one test of a rule.
type TestResult struct {
	Name    string `json:"name"` // with its package
	File    string `json:"file"`
	Line    int    `json:"line"`
	Outcome string `json:"outcome"`           // pass, fail, error or skip
	Message string `json:"message,omitempty"` // the error, or the expression that was false
	Output  string `json:"output,omitempty"`  // what it printed
}

// HasFailed reports whether the test has failed or could not be evaluated.
func (r TestResult) HasFailed() bool { return r.Outcome == "fail" || r.Outcome == "error" }

// Test runs the *_test.rego files of the engine's policy source, which is fsys, with OPA's runner. Tests have the same
// functions as rules. The results are in the order of the files.
func (e *Engine) Test(ctx context.Context, fsys fs.FS) ([]TestResult, error) {
	tests, err := loadRego(fsys, true)
	if err != nil {
		return nil, err
	}
	return e.runTests(ctx, tests, true)
}

// TestQuietly is [Engine.Test] for a daemon: it keeps neither output nor traces, whose size a test controls.
func (e *Engine) TestQuietly(ctx context.Context, tests []Module) ([]TestResult, error) {
	return e.runTests(ctx, tests, false)
}

func (e *Engine) runTests(ctx context.Context, tests []Module, isVerbose bool) ([]TestResult, error) {
	allowed := *capabilities()
	allowed.Builtins = append(slices.Clone(allowed.Builtins), ast.InternalTestCase)
	modules, err := e.parseWithTests(tests, &allowed)
	if err != nil {
		return nil, err
	}
	compiler := ast.NewCompiler().WithCapabilities(&allowed).WithEnablePrintStatements(isVerbose)
	runner := tester.NewRunner().SetCompiler(compiler).SetModules(modules).SetStore(inmem.New()).
		SetTimeout(e.opts.Timeout).CapturePrintOutput(isVerbose).RaiseBuiltinErrors(true).EnableTracing(isVerbose)
	results, err := runner.RunTests(ctx, nil)
	if err != nil {
		return nil, explain(err)
	}
	var all []TestResult
	for r := range results {
		all = append(all, describeResult(r))
	}
	slices.SortFunc(all, func(a, b TestResult) int { return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line) })
	return all, ctx.Err()
}

func (e *Engine) parseWithTests(tests []Module, allowed *ast.Capabilities) (map[string]*ast.Module, error) {
	modules := map[string]*ast.Module{}
	var errs []error
	for i, m := range slices.Concat(builtInModules(), e.opts.Source.Modules, tests) {
		parsed, err := ast.ParseModuleWithOpts(m.Name, m.Source, ast.ParserOptions{ProcessAnnotation: true, Capabilities: allowed})
		if err != nil {
			errs = append(errs, explain(err))
		}
		modules[fmt.Sprint(i)] = parsed
	}
	return modules, errors.Join(errs...)
}

func describeResult(r *tester.Result) TestResult {
	out := TestResult{
		Name: r.Package + "." + r.Name, File: r.Location.File, Line: r.Location.Row, Outcome: "pass", Output: string(r.Output),
	}
	switch {
	case r.Error != nil:
		out.Outcome = "error"
		out.Message = r.Error.Error()
	case r.Skip:
		out.Outcome = "skip"
	case r.Fail:
		out.Outcome = "fail"
		out.Message = lastFailure(r)
	}
	return out
}

// lastFailure returns the last expression of a test's own file that was false, or "".
func lastFailure(r *tester.Result) string {
	for _, event := range slices.Backward(r.Trace) {
		if at := event.Location; event.Op == topdown.FailOp && at != nil && at.File == r.Location.File {
			return fmt.Sprintf("line %d is false: %s", at.Row, clean(oneLine(string(at.Text))))
		}
	}
	return ""
}
