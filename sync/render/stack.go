package render

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rendering is the checked result of one plan. It is not modified once it is cached.
type Rendering struct {
	Result
	Problems []manifest.Problem
	Survey   *StackSurvey // nil unless this is a survey

	storeReads    []manifest.StoreRead
	encrypted     []string // the SOPS files that it uses
	read, mounted []string // see [checkout.Tree.UsedPaths]
	buildable     []manifest.Buildable
	isIncomplete  bool                 // see [manifest.Bundle.Incomplete]
	isDeclared    bool                 // see Plan
	listing       settings.Listing     // see Plan
	conditions    []func(*Loader) bool // on the cluster's values, under which it can be reused
	sharing       []func(*Loader) bool // those of the conditions that concern the Secrets of other stacks
}

func (r *Rendering) addCondition(holds func(*Loader) bool) {
	r.conditions = append(r.conditions, holds)
}

// renderOnce reads one stack through a tree of its own. It fails only if ctx ends, because the result may be incomplete.
func (l *Loader) renderOnce(ctx context.Context, p Plan, tree *Tree) (*Rendering, error) {
	assuming, err := l.withAssumptions(ctx, p)
	if err != nil {
		return nil, err
	}
	r, in, err := assuming.read(ctx, p, tree)
	if err == nil && r.Stack != nil && in.Values.Sealed.Disclosed() != nil {
		err = l.withMarkers(ctx, p, r, in.Values.Sealed.Disclosed())
	}
	return r, err
}

func (l *Loader) read(ctx context.Context, p Plan, tree *Tree) (*Rendering, *Input, error) {
	isDefault := p.format == l.defaultFormat()
	if !isDefault {
		p.Files = append(slices.Clip(p.Files), l.scope(p).OverrideFiles(p.Dir)...)
	}
	r := l.newRendering(p)
	in := l.newInput(ctx, p, tree, r)
	if isDefault {
		l.defaultReader.Read(ctx, in, &r.Result)
	} else {
		readOptIn(ctx, l.readers[p.format], in, r)
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, fmt.Errorf("render the stacks: %w", err)
	}
	r.finish(in)
	r.Found.Lacks, r.Found.Filled = in.Values.Missing, in.Values.Filled
	r.read, r.mounted = tree.UsedPaths()
	return r, in, nil
}

// newRendering names a stack before its files are read, so that a broken stack is still found.
func (l *Loader) newRendering(p Plan) *Rendering {
	r := &Rendering{isDeclared: p.isDeclared, listing: p.listing}
	r.Found = manifest.FoundStack{Name: cmp.Or(p.Name, l.defaultName(p.Dir)), Dir: p.Dir, Files: p.Files}
	r.Found.Node = p.listing.Node
	r.NamePos, r.Blobs = l.scope(p).Pos(), map[string]manifest.BlobRef{}
	if p.HasSecondName {
		r.NamePos = l.listingPos(p)
	}
	return r
}

// readOptIn calls a reader other than the default one. The files cannot change the stack's identity.
func readOptIn(ctx context.Context, reader Reader, in *Input, r *Rendering) {
	switch found := r.Found; {
	case in.Plan.Problem != nil:
	case !settings.IsStackName(found.Name):
		in.Report.Errorf("stack-name", r.NamePos, "invalid stack name %.80q; set a name of at most %d lowercase "+
			"letters, digits, - and _, starting with a letter or digit", found.Name, settings.MaxNameLength)
	default:
		reader.Read(ctx, in, &r.Result)
		r.Found, r.IsNotAStack = found, false
		if in.converter != nil {
			in.converter.ApplyDefaultBackup()
		}
	}
}

// finish applies the checks that all formats share, and discards the stack if there is an error.
func (r *Rendering) finish(in *Input) {
	if in.addIdentityTokens(r.Stack); r.Stack != nil && in.Plan.format != in.loader.defaultFormat() {
		r.Stack.Format = in.Plan.format
	}
	r.Problems, r.storeReads = in.Report.Problems, in.storeReads(r.Found.Name)
	r.Problems = append(r.Problems, in.list(r.Stack)...)
	r.encrypted = slices.AppendSeq(in.Values.Encrypted, maps.Keys(in.Tree.Encrypted))
	if in.Plan.Problem != nil {
		problem := *in.Plan.Problem
		problem.Severity = manifest.Error // the stack was not read
		r.Problems = append(r.Problems, problem)
	}
	if !manifest.HasErrors(r.Problems) {
		r.Problems = append(r.Problems, r.validate(in)...)
	}
	r.Problems = append(r.Problems, ignoredNotice(in.Tree.HiddenPaths())...)
	for i := range r.Problems {
		r.Problems[i].Stack = r.Found.Name
		in.adviseOnStores(&r.Problems[i])
		in.Values.Taint.Mask(&r.Problems[i])
	}
	r.Problems = mergeServices(r.Problems)
	if manifest.HasErrors(r.Problems) {
		r.Stack, r.Blobs = nil, nil
	}
}

// validate checks the stack of a reader that reported no error.
func (r *Rendering) validate(in *Input) []manifest.Problem {
	fail := func(rule, format string, args ...any) []manifest.Problem {
		return []manifest.Problem{{
			Severity: manifest.Error, Rule: rule, File: in.Plan.Files[0], Message: fmt.Sprintf(format, args...),
		}}
	}
	switch limit := in.Tree.Limits.Services; {
	case r.Stack == nil:
		return fail("file-unreadable", "the %s reader returned neither a stack nor an error; report this as a bug",
			in.Plan.format)
	case len(r.Stack.Services) > limit:
		return fail("limit", "the stack has %d services, more than the limit of %d; split it",
			len(r.Stack.Services), limit)
	}
	return manifest.Validate(r.Stack)
}

// mergeServices merges problems that differ only in their service, as those of a shared YAML anchor do.
func mergeServices(all []manifest.Problem) []manifest.Problem {
	var out []manifest.Problem
	seen := map[manifest.Problem]int{}
	for _, p := range all {
		key := p
		key.Service = ""
		if at, ok := seen[key]; !ok {
			seen[key] = len(out)
			out = append(out, p)
		} else if out[at].Service != p.Service {
			out[at] = key
		}
	}
	return out
}
