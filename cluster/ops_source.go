package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/vault"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// syncSources fetches sources and waits until their tips are admitted. One failing source does not
// stop the others. For an unknown stack it fetches all sources, since any may add it.
func (n *Node) syncSources(ctx context.Context, op api.Operation) (api.Result, error) {
	v := n.View()
	names := control.Keys(v.Sources)
	if st, ok := v.Stacks.Get(op.Stack); ok {
		names = []string{st.Value.Source}
	} else if op.Source != "" {
		if _, ok := v.Sources.Get(op.Source); !ok {
			return api.Result{}, api.NotFoundf("source", op.Source, control.Keys(v.Sources))
		}
		names = []string{op.Source}
	}
	if op.SkipChecks && len(names) > 1 {
		return api.Result{}, api.Invalidf("--skip-checks releases one commit; name its source")
	}
	var res api.Result
	var failed []error
	pacer, isPaced := n.cfg.Sources.(admission.Pacer)
	for _, name := range names {
		switch {
		case isPaced && op.Reason == api.RelayedWebhook:
			pacer.Notify(name)
			continue
		case isPaced:
			pacer.Resume(name)
			pacer.Expect(name)
		}
		rev, err := n.syncSource(ctx, name, op)
		if err != nil {
			failed = append(failed, err)
		} else if st, ok := n.View().Stacks.Get(op.Stack); op.Stack == "" || (ok && st.Value.Source == name) {
			res.Source, res.Revision, res.Message = name, rev, fmt.Sprintf("%s is at %s", name, rev)
			if e, _ := n.View().Sources.Get(name); e.Value.Checks.Reason.ID != "" && !op.SkipChecks {
				res.Message += "; " + e.Value.Checks.Reason.Message
			}
		}
	}
	v = n.View()
	res.Index = v.Index
	st, known := v.Stacks.Get(op.Stack)
	isCheckWait := func(err error) bool {
		failure, ok := errors.AsType[*api.Error](err)
		return ok && catalog.Lookup(failure.Reason).Is(catalog.ClassCheck)
	}
	switch at := slices.IndexFunc(failed, isCheckWait); {
	case op.Stack != "" && !known && at >= 0: // that commit may add it
		return res, failed[at]
	case op.Stack != "" && !known:
		return res, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	case known && st.Value.Source == res.Source: // errors of other sources do not concern this stack
		return res, nil
	}
	return res, errors.Join(failed...)
}

// syncSource syncs one source, starting over if its settings change meanwhile. With op.Force, it
// renders the accepted revision again without contacting the repository.
func (n *Node) syncSource(ctx context.Context, name string, op api.Operation) (rev manifest.Revision, err error) {
	for range control.MaxAttempts {
		if rev, err = n.syncOnce(ctx, name, op); !errors.Is(err, control.ErrConflict) {
			return rev, err
		}
	}
	return rev, api.Conflictf("source %s: conflict with concurrent updates; try again", name)
}

func (n *Node) syncOnce(ctx context.Context, name string, op api.Operation) (manifest.Revision, error) {
	v := n.View()
	e, ok := v.Sources.Get(name)
	if !ok { // removed concurrently
		return manifest.Revision{}, api.NotFoundf("source", name, control.Keys(v.Sources))
	}
	var l *leader
	var wait state.CheckWait
	rev := e.Value.Accepted
	err := n.runInLeaderLoop(ctx, func(cur *leader) error { l = cur; return nil })
	if err == nil && (!op.Force || rev.Commit == "") {
		rev, wait, err = l.admission.ResolvePassed(ctx, e.Value, op.SkipChecks)
	}
	if err == nil && op.SkipChecks && e.Value.WaitFor != "" && rev != e.Value.Seen {
		op.Source = name
		err = n.runInLeaderLoop(ctx, func(l *leader) error {
			_, err := l.commitRevision(ctx, op, rev, fmt.Sprintf("skipped the checks of %s of source %s", rev, name))
			return err
		})
	}
	if err == nil {
		err = l.admission.Admit(ctx, e.Value, rev)
	}
	if feature.IsUnavailable(err) || errors.Is(err, control.ErrConflict) {
		return rev, err
	}
	if op.Reason == api.RetriedSync && admission.IsOutage(&e.Value, err) {
		outage := api.Invalidf("source %s: %v", name, err)
		outage.Reason = api.ReasonSourceUnreachable
		return rev, outage
	}
	if err != nil {
		cause := err
		return rev, errors.Join(api.Invalidf("source %s: %v", name, cause),
			n.runInLeaderLoop(ctx, func(l *leader) error {
				return l.admission.RecordError(ctx, name, cause)
			}))
	}
	if rev != e.Value.Seen { // the watcher must see this commit in case the branch moves back
		n.cfg.Sources.Trigger(name)
	}
	if op.Reason == api.RetriedSync && wait.Reason.ID != "" { // the caller must not take rev for the tip
		failure := api.Invalidf("source %s: %s", name, wait.Reason.Message)
		failure.Reason = wait.Reason.ID
		return rev, failure
	}
	if e, _ := n.View().Sources.Get(name); e.Value.Policy && e.Value.Trouble != nil {
		// A policy source has no stack to show the error.
		return rev, api.Deniedf(e.Value.Trouble.ID, "source %s: %s", name, e.Value.Trouble.Message)
	}
	return rev, nil
}

// approveRevision approves the revision that a source or stack is waiting with.
func (l *leader) approveRevision(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	name := op.Source
	if name == "" && op.Stack != "" {
		if st, ok := v.Stacks.Get(op.Stack); ok {
			name = st.Value.Source
		}
	}
	e, ok := v.Sources.Get(name)
	held := heldStacks(v, op)
	if len(held) > 0 && (len(e.Value.Waiting) == 0 || op.Stack != "") {
		return l.approveHolds(ctx, op, e.Value, held)
	}
	if len(e.Value.Waiting) == 0 {
		if st, _ := v.Stacks.Get(cmp.Or(op.Stack, op.Source)); st.Value.Waits != nil {
			return l.approveStack(ctx, op, st)
		} else if item := operate.ApproveImageData(v, &st.Value); len(item) > 0 &&
			strings.HasPrefix(st.Value.Applied.Revision.Commit, op.Revision) {
			op.Stack = st.Value.Name
			return l.commit(ctx, op, "approved the start of "+op.Stack+" without the data of its old image", item)
		}
	}
	switch {
	case !ok:
		return api.Result{}, api.NotFoundf("source", name, control.Keys(v.Sources))
	case len(e.Value.Waiting) == 0:
		return api.Result{}, api.Conflictf("source %s has no revision waiting for approval", name)
	case e.Value.Waiting[0].ID == catalog.SourceUnsigned:
		return api.Result{}, api.Deniedf(catalog.SourceUnsigned,
			"a commit with a missing or unknown signature cannot be approved; sign it, "+
				"or allow its signer with `gitopsctl source set NAME --signers-file FILE`")
	case op.Revision != "" && !strings.HasPrefix(e.Value.Seen.Commit, op.Revision):
		return api.Result{}, api.Conflictf(
			"the pending revision is %s, not %s; review its plan and approve that revision", e.Value.Seen, op.Revision)
	}
	next := e.Value
	next.Approved = e.Value.Seen.Commit
	op.Source = name
	res, err := l.commitRevision(ctx, op, e.Value.Seen, fmt.Sprintf("approved %s of source %s", e.Value.Seen, name),
		state.Item{state.Put(name, e.Version, next)})
	if err != nil {
		return res, err
	}
	res.Source, res.Revision = name, e.Value.Seen
	return res, l.admission.Reaccept(ctx, name)
}

// heldStacks returns the stacks that an approval names and that a guard holds.
func heldStacks(v *state.View, op api.Operation) (held []state.Entry[state.Stack]) {
	for name, e := range v.Stacks.All() {
		if isNamed := name == op.Stack || e.Value.Source == op.Source; isNamed && e.Value.Wanted.IsHeld() {
			held = append(held, e)
		}
	}
	return held
}

// approveHolds approves the reasons that some stacks show. A revision selects the stacks that are held for that commit.
// If there are none and it is the newest one, whose plan shows every hold, it selects all.
func (l *leader) approveHolds(
	ctx context.Context, op api.Operation, src state.Source, held []state.Entry[state.Stack],
) (api.Result, error) {
	selected := slices.DeleteFunc(slices.Clone(held), func(e state.Entry[state.Stack]) bool {
		return !strings.HasPrefix(e.Value.Wanted.Revision.Commit, op.Revision)
	})
	if len(selected) == 0 && strings.HasPrefix(src.Accepted.Commit, op.Revision) {
		selected = held
	}
	if len(selected) == 0 {
		return api.Result{}, api.Conflictf("the pending revision is %s, not %s; review its plan and approve that revision",
			held[0].Value.Wanted.Revision, op.Revision)
	}
	var item state.Item
	var names []string
	for _, e := range selected {
		e.Value.ApproveHold()
		item = append(item, state.Put(e.Value.Name, e.Version, e.Value))
		names = append(names, e.Value.Name)
	}
	message := fmt.Sprintf("approved %s of source %s for %s", src.Accepted, src.Name, state.ListSome(names))
	res, err := l.commitRevision(ctx, op, src.Accepted, message, item)
	if err != nil {
		return res, err
	}
	res.Source, res.Revision = src.Name, src.Accepted
	return res, l.admission.Reaccept(ctx, src.Name)
}

// approveStack releases a stack that waits for approval or a sync window.
func (l *leader) approveStack(ctx context.Context, op api.Operation, e state.Entry[state.Stack]) (api.Result, error) {
	next, rev := e.Value, e.Value.Wanted.Revision
	if !strings.HasPrefix(rev.Commit, op.Revision) {
		return api.Result{}, api.Conflictf(
			"the pending revision of %s is %s, not %s; review its plan and approve that revision", next.Name, rev,
			op.Revision)
	}
	next.Approved = next.Wanted.Approval()
	op.Source, op.Stack = "", next.Name
	res, err := l.commitRevision(ctx, op, rev, fmt.Sprintf("approved stack %s for %s", next.Name, rev),
		state.Item{state.Put(next.Name, e.Version, next)})
	res.Source, res.Revision = next.Source, rev
	return res, err
}

// addSource validates a source and adds or replaces it.
func (n *Node) addSource(ctx context.Context, op api.Operation) (api.Result, error) {
	src := admission.SourceOf(*op.SourceSpec)
	op.Source = src.Name
	if err := n.cfg.Sources.Check(src); err != nil {
		return api.Result{}, api.Invalidf("%v", err)
	}
	omitted, warning, err := n.findOmitted(ctx, *op.SourceSpec)
	if err != nil {
		return api.Result{}, err
	}
	src.Omitted = omitted
	message := "source " + src.Name + " added" + warning + n.describeForgeLoss(src)
	err = n.runInLeaderLoop(ctx, func(l *leader) error { return l.putSource(ctx, src, op) })
	if err != nil {
		return api.Result{}, err
	}
	if pacer, isPaced := n.cfg.Sources.(admission.Pacer); isPaced {
		pacer.Expect(src.Name)
	}
	message += n.describeMergeRisk(ctx, src) + localsource.Warn(ctx, n.Host(), &src.Source)
	return api.Result{Index: n.View().Index, Source: src.Name, Message: message}, nil
}

// describeMergeRisk returns the warnings of a [admission.MergeAdvisor] as a message suffix.
func (n *Node) describeMergeRisk(ctx context.Context, src admission.Source) string {
	if advisor, ok := n.cfg.Sources.(admission.MergeAdvisor); ok {
		warnings := []string{advisor.MergeWarning(ctx, src), advisor.ChecksWarning(ctx, src).Message}
		if warning := strings.Trim(strings.Join(warnings, "; "), "; "); warning != "" {
			return "; warning: " + warning
		}
	}
	return ""
}

// describeForgeLoss returns a warning, as a message suffix, if new settings of a source turn off checks or previews.
func (n *Node) describeForgeLoss(next admission.Source) string {
	e, _ := n.View().Sources.Get(next.Name)
	old, _ := forge.OpenSource(n.secrets, e.Value) // unreadable settings had no effect
	before, after := forge.Settings(old), forge.Settings(next)
	var lost []string
	if before.Kind != "" && after.Kind == "" {
		lost = append(lost, "without --forge, its pull requests are no longer checked")
	}
	if before.Previews.Max > 0 && after.Previews.Max == 0 {
		lost = append(lost, "without --previews, its previews are deleted with their volumes")
	}
	if len(lost) == 0 {
		return ""
	}
	return "; warning: " + strings.Join(lost, "; ")
}

// putSource adds a source, or replaces all its settings.
func (l *leader) putSource(ctx context.Context, src admission.Source, op api.Operation) error {
	for range control.MaxAttempts {
		e, ok := l.View().Sources.Get(src.Name)
		if err := l.checkSourceKind(src.Source, e.Value, ok); err != nil {
			return err
		}
		op := api.Operation{
			Kind:   api.OpSourceAdd,
			Source: src.Name,
			Actor:  op.Actor,
			From:   op.From,
			ID:     fmt.Sprintf("source/%s/%d", src.Name, l.View().Index),
		}
		_, err := l.commitSource(ctx, op, "source "+src.Name+" follows "+manifest.MaskText(src.URL), e, src)
		if !errors.Is(err, control.ErrConflict) {
			return err
		}
	}
	return control.ErrConflict
}

// commitSource stores a source and its credentials atomically, so that credentials are never sent to
// the wrong URL.
func (l *leader) commitSource(
	ctx context.Context, op api.Operation, message string, old state.Entry[state.Source], src admission.Source,
) (api.Result, error) {
	if err := l.checkSourceFormat(src.Source); err != nil {
		return api.Result{}, err
	}
	next := keepProgress(src.Source, old.Value)
	var item state.Item
	if src.Credentials != (admission.Credentials{}) {
		next.Auth = vault.SourcePrefix + src.Name
		sealed, err := l.secrets.SealJSON(next.Auth, src.Credentials)
		if err != nil {
			return api.Result{}, err
		}
		item = append(item, state.Set(next.Auth, sealed))
	} else if unused, ok := l.View().Secrets.Get(old.Value.Auth); ok {
		item = append(item, state.Delete[state.Secret](old.Value.Auth, unused.Version))
	}
	res, err := l.commit(ctx, op, message, append(item, state.Put(src.Name, old.Version, next)))
	if !errors.Is(err, control.ErrConflict) {
		l.admission.Reload(next, src.Credentials)
		if old.Value.Checks.Reason.ID != "" { // the watcher does not know which checks a source waits for
			l.cfg.Sources.Trigger(src.Name)
		}
	}
	return res, err
}

// checkSourceFormat refuses a source that would lose a setting in the log format that all nodes read.
func (n *Node) checkSourceFormat(src state.Source) error {
	if field := state.NewerField(&src, n.View().Readable(n.cfg.ID)); field != "" {
		return api.Conflictf("source %s: an older gitopsd in the cluster does not support %s; upgrade all nodes "+
			"first (see `gitopsctl node ls -o wide`)", src.Name, field)
	}
	return nil
}

// checkSourceKind ensures that a source keeps its kind and that policy comes from only one place.
func (n *Node) checkSourceKind(next, old state.Source, known bool) error {
	if known && old.Policy != next.Policy {
		return api.Conflictf("source %s already exists and contains %s; remove it first or choose another name",
			old.Name, map[bool]string{true: "policy", false: "stacks"}[old.Policy])
	}
	if !next.Policy {
		return nil
	}
	if have, ok := admission.PolicySource(n.View()); ok && have.Name != next.Name {
		return api.Conflictf("source %s is already the policy source and only one is allowed; remove it first",
			have.Name)
	}
	if n.cfg.OwnPolicy {
		return api.Conflictf(
			"this node reads its policy from the --policy directory; restart it without that flag first")
	}
	return nil
}

// removeSource removes a source and its stacks, keeping their volumes.
func (l *leader) removeSource(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	e, ok := v.Sources.Get(op.Source)
	if !ok {
		return api.Result{}, api.NotFoundf("source", op.Source, control.Keys(v.Sources))
	}
	item := state.Item{state.Delete[state.Source](op.Source, e.Version)}
	n := 0
	for name, st := range v.Stacks.All() {
		if st.Value.Source == op.Source {
			next := st.Value
			next.Removing, next.WithVolumes = true, next.WithVolumes || api.IsPreviewSource(op.Source)
			// Dropping these lets the stacks of a large source fit in one entry.
			next.History, next.Wanted.Problems, next.Wanted.Reasons = nil, nil, nil
			item = append(item, state.Put(name, st.Version, next))
			n++
		}
	}
	if sec, ok := v.Secrets.Get(e.Value.Auth); ok && e.Value.Auth != "" {
		item = append(item, state.Delete[state.Secret](e.Value.Auth, sec.Version))
	}
	message := fmt.Sprintf("source %s removed; removing its stacks (%d) and %s their volumes",
		op.Source, n, map[bool]string{false: "keeping", true: "deleting"}[api.IsPreviewSource(op.Source)])
	if e.Value.Policy {
		message = "policy source " + op.Source + " removed"
		if info, _ := l.reviewer.Describe(); info.Lifts != "" {
			message += "; that " + info.Lifts
		}
	}
	res, err := l.commit(ctx, op, message, item)
	if err != nil {
		return res, err
	}
	l.admission.Forget(op.Source)
	if e.Value.Policy {
		return res, l.admission.SetPolicy(ctx, l.reviewer.LocalPolicy())
	}
	return res, nil
}
