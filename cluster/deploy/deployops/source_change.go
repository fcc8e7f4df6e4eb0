package deployops

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/cluster/deploy/sourceedit"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// defaultBranchTimeout limits how long `source add` waits for the name of a repository's default branch.
const defaultBranchTimeout = 5 * time.Second

// setSource changes the given settings of a source.
func (c *Commands) setSource(ctx context.Context, r feature.Request) (api.Result, error) {
	res, err := r.InLoop(ctx, c.changeSource)
	if err != nil {
		return res, err
	}
	res.Source = r.Source
	e, exists := c.View().Sources.Get(r.Source)
	if src, err := forge.OpenSource(c.Secrets, e.Value); exists && err == nil {
		res.Message += c.describeMergeRisk(ctx, src) + localsource.Warn(ctx, c.Host, &src.Source)
	}
	if pacer, isPaced := c.Sources.(admission.Pacer); isPaced {
		pacer.Expect(r.Source)
	}
	return res, nil
}

func (c *Commands) changeSource(ctx context.Context, r feature.Request) (api.Result, error) {
	change, err := api.SetSource.Payload(r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	e, ok := c.View().Sources.Get(r.Source)
	if !ok {
		return api.Result{}, api.NotFoundf("source", r.Source, c.View().Sources.Keys())
	}
	old, err := forge.OpenSource(c.Secrets, e.Value)
	if err != nil {
		return api.Result{}, api.Conflictf("source %s: cannot read its credentials (%v); "+
			"repeat all its flags with `gitopsctl source add`", r.Source, err)
	}
	next, err := sourceedit.Apply(old, change)
	if err != nil {
		return api.Result{}, err
	}
	if err := c.Sources.Check(next); err != nil {
		return api.Result{}, api.Invalidf("%v", err)
	}
	// Only the next fetch shows whether these have ended.
	next.Waiting = old.Waiting
	next.Trouble = old.Trouble
	next.Problems = old.Problems
	next.Reading = old.Reading

	message := "source " + r.Source + " already has these settings"
	if changes := sourceedit.Describe(old, next); len(changes) > 0 {
		message = "source " + r.Source + " changed: " + strings.Join(changes, ", ") + c.describeForgeLoss(next)
	}
	return c.commitSource(ctx, r, message, e, next)
}

// findOmitted returns what a `source add` leaves out and must have approved, and a warning as a message suffix.
func (c *Commands) findOmitted(ctx context.Context, add api.SourceSpec) (held state.OmittedSettings, warning string, _ error) {
	e, _ := c.View().Sources.Get(add.Name)
	omitted := sourceedit.Omitted(e.Value, add)
	ref, effect := "", ""
	if omitted.Branch+omitted.Tag+omitted.TagRange != "" {
		ctx, cancel := context.WithTimeout(ctx, defaultBranchTimeout)
		defer cancel()
		effect = ", and follows the default branch"
		if tip, err := c.Sources.Newest(ctx, admission.SourceOf(add)); err == nil { // otherwise the next fetch decides
			ref = tip.Ref
			effect = ", and follows " + ref
		}
	}
	flags := omitted.Flags(ref)
	if flags == "" {
		return held, "", nil
	}
	warning = "; warning: it no longer has " + flags + effect
	if add.Yes {
		return held, warning, nil
	}
	return omitted, warning + fmt.Sprintf("; that change waits for `gitopsctl approve %s`; "+
		"to undo it, run `gitopsctl source set %[1]s %s`", add.Name, flags), nil
}

// keepProgress returns new settings of a source with what it has fetched, accepted and approved.
func keepProgress(next, old state.Source) state.Source {
	next.Seen = old.Seen
	next.Accepted = old.Accepted
	next.Yes = next.Yes || old.Yes
	next.PolicyHash = old.PolicyHash
	next.PruneVolumes = old.PruneVolumes
	if next.WaitFor == old.WaitFor {
		next.Checks = old.Checks
	}
	if next.Omitted != old.Omitted { // what was seen with other settings cannot be approved
		next.Seen = old.Accepted
		next.Waiting = nil
	} else if next.Path == old.Path { // an approval covers no other directory of its commit
		next.Approved = old.Approved
	}
	return next
}
