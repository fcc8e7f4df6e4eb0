package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/cluster/deploy/sourceedit"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// defaultBranchTimeout limits how long `source add` waits for the name of a repository's default branch.
const defaultBranchTimeout = 5 * time.Second

// setSource changes the given settings of a source.
func (n *Node) setSource(ctx context.Context, op api.Operation) (api.Result, error) {
	res, err := n.operateInLoop(ctx, op, (*leader).changeSource)
	if err != nil {
		return res, err
	}
	res.Source = op.Source
	e, exists := n.View().Sources.Get(op.Source)
	if src, err := forge.OpenSource(n.secrets, e.Value); exists && err == nil {
		res.Message += n.describeMergeRisk(ctx, src) + localsource.Warn(ctx, n.Host(), &src.Source)
	}
	if pacer, isPaced := n.cfg.Sources.(admission.Pacer); isPaced {
		pacer.Expect(op.Source)
	}
	return res, nil
}

func (l *leader) changeSource(ctx context.Context, op api.Operation) (api.Result, error) {
	change, err := api.SetSource.Payload(op)
	if err != nil {
		return api.Result{}, err
	}
	e, ok := l.View().Sources.Get(op.Source)
	if !ok {
		return api.Result{}, api.NotFoundf("source", op.Source, control.Keys(l.View().Sources))
	}
	old, err := forge.OpenSource(l.secrets, e.Value)
	if err != nil {
		return api.Result{}, api.Conflictf("source %s: cannot read its credentials (%v); "+
			"repeat all its flags with `gitopsctl source add`", op.Source, err)
	}
	next, err := sourceedit.Apply(old, change)
	if err != nil {
		return api.Result{}, err
	}
	if err := l.cfg.Sources.Check(next); err != nil {
		return api.Result{}, api.Invalidf("%v", err)
	}
	// Only the next fetch shows whether these have ended.
	next.Waiting = old.Waiting
	next.Trouble = old.Trouble
	next.Problems = old.Problems
	next.Reading = old.Reading

	message := "source " + op.Source + " already has these settings"
	if changes := sourceedit.Describe(old, next); len(changes) > 0 {
		message = "source " + op.Source + " changed: " + strings.Join(changes, ", ") + l.describeForgeLoss(next)
	}
	return l.commitSource(ctx, op, message, e, next)
}

// findOmitted returns what a `source add` leaves out and must have approved, and a warning as a message suffix.
func (n *Node) findOmitted(ctx context.Context, add api.SourceSpec) (held state.OmittedSettings, warning string, _ error) {
	e, _ := n.View().Sources.Get(add.Name)
	omitted := sourceedit.Omitted(e.Value, add)
	ref, effect := "", ""
	if omitted.Branch+omitted.Tag+omitted.TagRange != "" {
		ctx, cancel := context.WithTimeout(ctx, defaultBranchTimeout)
		defer cancel()
		effect = ", and follows the default branch"
		if tip, err := n.cfg.Sources.Newest(ctx, admission.SourceOf(add)); err == nil { // otherwise the next fetch decides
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
	if n.checkSourceFormat(state.Source{Omitted: omitted}) != nil { // older nodes would not wait
		return held, "", api.Conflictf("source %s would lose %s; repeat that, or pass --yes", add.Name, flags)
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
