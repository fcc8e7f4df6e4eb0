package policy

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// tolerateDeployed turns the errors of tightened checks into warnings where the deployed stack has the
// same finding. An upgrade of gitopsd thus blocks no stack, while new violations are still denied.
func (e *Engine) tolerateDeployed(ctx context.Context, in Input, level Level, findings []Finding) error {
	isCandidate := func(f Finding) bool { return f.Tightened && f.Severity == manifest.Error }
	if in.Deployed == nil || !slices.ContainsFunc(findings, isCandidate) {
		return nil
	}
	var deployed bool
	if in.Stack, deployed = in.Deployed(); !deployed {
		return nil
	}
	existing, err := e.ask(ctx, &in, nil, level)
	if err != nil {
		return err
	}
	for i, f := range findings {
		if isCandidate(f) && slices.Contains(existing, f) {
			findings[i].Severity = manifest.Warn
			findings[i].Message += " This is allowed only because it is already deployed."
		}
	}
	return nil
}
