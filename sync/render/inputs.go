package render

import (
	"context"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// EnvFile is one env_file of a service.
type EnvFile = stackvalues.EnvFile

// StackInputs is a Compose stack with what its files leave to variables, env files and secrets.
type StackInputs struct {
	manifest.FoundStack
	stackvalues.Inputs
	Stack *manifest.Stack
}

// LoadInputs renders one stack of a work tree, and records its inputs.
func LoadInputs(ctx context.Context, o Options, stack string) (StackInputs, error) {
	l, plans, err := Open(ctx, o)
	if err != nil {
		return StackInputs{}, err
	}
	for _, p := range plans {
		l.needs = stackvalues.NewNeeds()
		r, err := l.render(ctx, p, l.tree.Fork())
		if err != nil {
			return StackInputs{}, err
		}
		if r.Found.Name != stack {
			continue
		}
		isError := func(p manifest.Problem) bool { return p.Severity == manifest.Error }
		if i := slices.IndexFunc(r.Problems, isError); i >= 0 {
			return StackInputs{}, fmt.Errorf("%s", r.Problems[i])
		}
		if r.Stack != nil {
			return StackInputs{r.Found, l.needs.Inputs, r.Stack}, nil
		}
	}
	return StackInputs{}, fmt.Errorf("%s has no stack %s", o.Root, stack)
}
