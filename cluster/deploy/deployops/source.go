package deployops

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
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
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
func (c *Commands) syncSources(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	names := v.Sources.Keys()
	if st, ok := v.Stacks.Get(r.Stack); ok {
		names = []string{st.Value.Source}
	} else if r.Source != "" {
		if _, ok := v.Sources.Get(r.Source); !ok {
			return api.Result{}, api.NotFoundf("source", r.Source, v.Sources.Keys())
		}
		names = []string{r.Source}
	}
	if r.SkipChecks && len(names) > 1 {
		return api.Result{}, api.Invalidf("--skip-checks releases one commit; name its source")
	}
	var res api.Result
	var failed []error
	pacer, isPaced := c.Sources.(admission.Pacer)
	for _, name := range names {
		switch {
		case isPaced && r.Reason == api.RelayedWebhook:
			pacer.Notify(name)
			continue
		case isPaced:
			pacer.Resume(name)
			pacer.Expect(name)
		}
		before, _ := v.Sources.Get(name)
		rev, err := c.syncSource(ctx, name, r)
		if err != nil {
			failed = append(failed, err)
		} else if st, ok := c.View().Stacks.Get(r.Stack); r.Stack == "" || (ok && st.Value.Source == name) {
			res.Source, res.Revision, res.Message = name, rev, fmt.Sprintf("%s is at %s", name, rev)
			if e, _ := c.View().Sources.Get(name); e.Value.Checks.Reason.ID != "" && !r.SkipChecks {
				res.Message += "; " + e.Value.Checks.Reason.Message
			}
			if r.SkipChecks && before.Value.WaitFor != "" && rev != before.Value.Seen {
				res.Message += "; warning: an image that its checks build may be missing"
			}
		}
	}
	v = c.View()
	res.Index = v.Index
	st, known := v.Stacks.Get(r.Stack)
	isCheckWait := func(err error) bool {
		failure, ok := errors.AsType[*api.Error](err)
		return ok && catalog.Lookup(failure.Reason).Is(catalog.ClassCheck)
	}
	switch at := slices.IndexFunc(failed, isCheckWait); {
	case r.Stack != "" && !known && at >= 0: // that commit may add it
		return res, failed[at]
	case r.Stack != "" && !known:
		return res, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	case known && st.Value.Source == res.Source: // errors of other sources do not concern this stack
		return res, nil
	}
	return res, errors.Join(failed...)
}

// syncSource syncs one source, starting over if its settings change meanwhile. With op.Force, it
// renders the accepted revision again without contacting the repository.
func (c *Commands) syncSource(ctx context.Context, name string, r feature.Request) (rev manifest.Revision, err error) {
	for range control.MaxAttempts {
		if rev, err = c.syncOnce(ctx, name, r); !errors.Is(err, control.ErrConflict) {
			return rev, err
		}
	}
	return rev, api.Conflictf("source %s: conflict with concurrent updates; try again", name)
}

func (c *Commands) syncOnce(ctx context.Context, name string, r feature.Request) (manifest.Revision, error) {
	v := c.View()
	e, ok := v.Sources.Get(name)
	if !ok { // removed concurrently
		return manifest.Revision{}, api.NotFoundf("source", name, v.Sources.Keys())
	}
	var wait state.CheckWait
	rev := e.Value.Accepted
	var err error
	if !r.Force || rev.Commit == "" {
		rev, wait, err = c.Pipeline(r.Leader).ResolvePassed(ctx, e.Value, r.SkipChecks)
	}
	if err == nil && r.SkipChecks && e.Value.WaitFor != "" && rev != e.Value.Seen {
		r.Source = name
		err = r.Leader.Do(ctx, func() error {
			_, err := r.CommitItems(ctx, rev, fmt.Sprintf("skipped the checks of %s of source %s", rev, name))
			return err
		})
	}
	if err == nil {
		err = c.Pipeline(r.Leader).Admit(ctx, e.Value, rev)
	}
	if feature.IsUnavailable(err) || errors.Is(err, control.ErrConflict) {
		return rev, err
	}
	if r.Reason == api.RetriedSync && admission.IsOutage(&e.Value, err) {
		outage := api.Invalidf("source %s: %v", name, err)
		outage.Reason = api.ReasonSourceUnreachable
		return rev, outage
	}
	if err != nil {
		cause := err
		recordErr := r.Leader.Do(ctx, func() error { return c.Pipeline(r.Leader).RecordError(ctx, name, cause) })
		return rev, errors.Join(api.Invalidf("source %s: %v", name, cause), recordErr)
	}
	if rev != e.Value.Seen { // the watcher must see this commit in case the branch moves back
		c.Sources.Trigger(name)
	}
	if r.Revision != "" {
		if wait.Reason, err = c.Pipeline(r.Leader).WaitOf(ctx, e.Value, r.Revision, rev, wait); err != nil {
			return rev, err
		}
	}
	if isAwaited := r.Reason == api.RetriedSync || r.Revision != ""; isAwaited && wait.Reason.ID != "" { // rev is too old
		failure := api.Invalidf("source %s: %s", name, wait.Reason.Message)
		failure.Reason = wait.Reason.ID
		return rev, failure
	}
	if e, _ := c.View().Sources.Get(name); e.Value.Policy && e.Value.Trouble != nil {
		// A policy source has no stack to show the error.
		return rev, api.Deniedf(e.Value.Trouble.ID, "source %s: %s", name, e.Value.Trouble.Message)
	}
	return rev, nil
}

// approveRevision approves the revision that a source or stack is waiting with.
func (c *Commands) approveRevision(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	name := r.Source
	if name == "" && r.Stack != "" {
		if st, ok := v.Stacks.Get(r.Stack); ok {
			name = st.Value.Source
		}
	}
	e, ok := v.Sources.Get(name)
	held := heldStacks(v, r.Operation)
	if len(held) > 0 && (len(e.Value.Waiting) == 0 || r.Stack != "") {
		return c.approveHolds(ctx, r, e.Value, held)
	}
	if len(e.Value.Waiting) == 0 {
		if st, _ := v.Stacks.Get(cmp.Or(r.Stack, r.Source)); st.Value.Waits != nil {
			return c.approveStack(ctx, r, st)
		} else if item := operate.ApproveImageData(v, &st.Value); len(item) > 0 &&
			st.Value.Applied.Revision.HasName(r.Revision) {
			r.Stack = st.Value.Name
			return r.Commit(ctx, "approved the start of "+r.Stack+" without the data of its old image", item...)
		}
	}
	switch {
	case !ok:
		return api.Result{}, api.NotFoundf("source", name, v.Sources.Keys())
	case len(e.Value.Waiting) == 0:
		return api.Result{}, api.Conflictf("source %s has no revision waiting for approval", name)
	case e.Value.Waiting[0].ID == catalog.SourceUnsigned:
		return api.Result{}, api.Deniedf(catalog.SourceUnsigned,
			"a commit with a missing or unknown signature cannot be approved; sign it, "+
				"or allow its signer with `gitopsctl source set NAME --signers-file FILE`")
	case !e.Value.Seen.HasName(r.Revision):
		return api.Result{}, api.Conflictf(
			"the pending revision is %s, not %s; review its plan and approve that revision", e.Value.Seen, r.Revision)
	}
	next := e.Value
	next.Approved = e.Value.Seen.Commit
	r.Source = name
	res, err := r.CommitItems(ctx, e.Value.Seen, fmt.Sprintf("approved %s of source %s", e.Value.Seen, name),
		state.Item{state.Put(name, e.Version, next)})
	if err != nil {
		return res, err
	}
	res.Source, res.Revision = name, e.Value.Seen
	return res, c.Pipeline(r.Leader).Reaccept(ctx, name)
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
func (c *Commands) approveHolds(
	ctx context.Context, r feature.Request, src state.Source, held []state.Entry[state.Stack],
) (api.Result, error) {
	selected := slices.DeleteFunc(slices.Clone(held), func(e state.Entry[state.Stack]) bool {
		return !e.Value.Wanted.Revision.HasName(r.Revision)
	})
	if len(selected) == 0 && src.Accepted.HasName(r.Revision) {
		selected = held
	}
	if len(selected) == 0 {
		return api.Result{}, api.Conflictf("the pending revision is %s, not %s; review its plan and approve that revision",
			held[0].Value.Wanted.Revision, r.Revision)
	}
	var item state.Item
	var names []string
	for _, e := range selected {
		e.Value.ApproveHold()
		item = append(item, state.Put(e.Value.Name, e.Version, e.Value))
		names = append(names, e.Value.Name)
	}
	message := fmt.Sprintf("approved %s of source %s for %s", src.Accepted, src.Name, state.ListSome(names))
	res, err := r.CommitItems(ctx, src.Accepted, message, item)
	if err != nil {
		return res, err
	}
	res.Source, res.Revision = src.Name, src.Accepted
	return res, c.Pipeline(r.Leader).Reaccept(ctx, src.Name)
}

// approveStack releases a stack that waits for approval or a sync window.
func (c *Commands) approveStack(ctx context.Context, r feature.Request, e state.Entry[state.Stack]) (api.Result, error) {
	next, rev := e.Value, e.Value.Wanted.Revision
	if !rev.HasName(r.Revision) {
		return api.Result{}, api.Conflictf(
			"the pending revision of %s is %s, not %s; review its plan and approve that revision", next.Name, rev,
			r.Revision)
	}
	next.Approved = next.Wanted.Approval()
	r.Source, r.Stack = "", next.Name
	res, err := r.CommitItems(ctx, rev, fmt.Sprintf("approved stack %s for %s", next.Name, rev),
		state.Item{state.Put(next.Name, e.Version, next)})
	res.Source, res.Revision = next.Source, rev
	return res, err
}

// addSource validates a source and adds or replaces it.
func (c *Commands) addSource(ctx context.Context, r feature.Request) (api.Result, error) {
	src := admission.SourceOf(*r.SourceSpec)
	r.Source = src.Name
	if err := c.Sources.Check(src); err != nil {
		return api.Result{}, api.Invalidf("%v", err)
	}
	omitted, warning, err := c.findOmitted(ctx, *r.SourceSpec)
	if err != nil {
		return api.Result{}, err
	}
	src.Omitted = omitted
	message := "source " + src.Name + " added" + warning + c.describeForgeLoss(src) + c.describeReplacedPolicy(src.Source)
	err = r.Leader.Do(ctx, func() error { return c.putSource(ctx, src, r) })
	if err != nil {
		return api.Result{}, err
	}
	if pacer, isPaced := c.Sources.(admission.Pacer); isPaced {
		pacer.Expect(src.Name)
	}
	message += c.describeMergeRisk(ctx, src) + localsource.Warn(ctx, c.Host, &src.Source)
	return api.Result{Index: c.View().Index, Source: src.Name, Message: message}, nil
}

// describeMergeRisk returns the warnings of a [admission.MergeAdvisor] as a message suffix.
func (c *Commands) describeMergeRisk(ctx context.Context, src admission.Source) string {
	if advisor, ok := c.Sources.(admission.MergeAdvisor); ok {
		warnings := []string{advisor.MergeWarning(ctx, src), advisor.ChecksWarning(ctx, src).Message}
		if warning := strings.Trim(strings.Join(warnings, "; "), "; "); warning != "" {
			return "; warning: " + warning
		}
	}
	return ""
}

// describeForgeLoss returns a warning, as a message suffix, if new settings of a source turn off checks or previews.
func (c *Commands) describeForgeLoss(next admission.Source) string {
	e, _ := c.View().Sources.Get(next.Name)
	old, _ := forge.OpenSource(c.Secrets, e.Value) // unreadable settings had no effect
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

// AddInitialSource adds a source of --source, unless it exists. It is for the start of a term, before the decision
// loop runs.
func (c *Commands) AddInitialSource(ctx context.Context, r feature.Request, src admission.Source) error {
	if c.View().Sources.Has(src.Name) {
		return nil
	}
	if err := c.checkSourceFormat(src.Source); err != nil { // the cluster needs its leader anyway
		c.Logger.Error("failed to add the source of --source", "err", err)
		return nil
	}
	return c.putSource(ctx, src, r)
}

// putSource adds a source, or replaces all its settings.
func (c *Commands) putSource(ctx context.Context, src admission.Source, r feature.Request) error {
	for range control.MaxAttempts {
		e, ok := c.View().Sources.Get(src.Name)
		if err := c.checkSourceKind(src.Source, e.Value, ok); err != nil {
			return err
		}
		r.Operation = api.Operation{
			Kind:   api.OpSourceAdd,
			Source: src.Name,
			Actor:  r.Actor,
			From:   r.From,
			ID:     fmt.Sprintf("source/%s/%d", src.Name, c.View().Index),
		}
		_, err := c.commitSource(ctx, r, "source "+src.Name+" follows "+manifest.MaskText(src.URL), e, src)
		if !errors.Is(err, control.ErrConflict) {
			return err
		}
	}
	return control.ErrConflict
}

// commitSource stores a source and its credentials atomically, so that credentials are never sent to
// the wrong URL.
func (c *Commands) commitSource(
	ctx context.Context, r feature.Request, message string, old state.Entry[state.Source], src admission.Source,
) (api.Result, error) {
	if err := c.checkSourceFormat(src.Source); err != nil {
		return api.Result{}, err
	}
	next := keepProgress(src.Source, old.Value)
	var item state.Item
	if src.Credentials != (admission.Credentials{}) {
		next.Auth = sealedvalues.SourcePrefix + src.Name
		sealed, err := c.Secrets.SealJSON(next.Auth, src.Credentials)
		if err != nil {
			return api.Result{}, err
		}
		item = append(item, state.Set(next.Auth, sealed))
	} else if unused, ok := c.View().Secrets.Get(old.Value.Auth); ok {
		item = append(item, state.Delete[state.Secret](old.Value.Auth, unused.Version))
	}
	res, err := r.Commit(ctx, message, append(item, state.Put(src.Name, old.Version, next))...)
	if !errors.Is(err, control.ErrConflict) {
		c.Pipeline(r.Leader).Reload(next, src.Credentials)
		if old.Value.Checks.Reason.ID != "" { // the watcher does not know which checks a source waits for
			c.Sources.Trigger(src.Name)
		}
	}
	return res, err
}

// checkSourceFormat refuses a source that would lose a setting in the log format that all nodes read.
func (c *Commands) checkSourceFormat(src state.Source) error {
	if field := state.NewerField(&src, c.View().Readable(c.ID)); field != "" {
		return api.Conflictf("source %s: an older gitopsd in the cluster does not support %s; upgrade all nodes "+
			"first (see `gitopsctl node ls -o wide`)", src.Name, field)
	}
	return nil
}

// checkSourceKind ensures that a source keeps its kind and that policy comes from only one place.
func (c *Commands) checkSourceKind(next, old state.Source, known bool) error {
	if known && old.Policy != next.Policy {
		return api.Conflictf("source %s already exists and contains %s; remove it first or choose another name",
			old.Name, map[bool]string{true: "policy", false: "stacks"}[old.Policy])
	}
	if !next.Policy {
		return nil
	}
	if have, ok := admission.PolicySource(c.View()); ok && have.Name != next.Name {
		return api.Conflictf("source %s is already the policy source and only one is allowed; remove it first",
			have.Name)
	}
	if c.OwnPolicy {
		return api.Conflictf(
			"this node reads its policy from the --policy directory; restart it without that flag first")
	}
	return nil
}

// removeSource removes a source and its stacks, keeping their volumes.
func (c *Commands) removeSource(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	e, ok := v.Sources.Get(r.Source)
	if !ok {
		return api.Result{}, api.NotFoundf("source", r.Source, v.Sources.Keys())
	}
	item := state.Item{state.Delete[state.Source](r.Source, e.Version)}
	n := 0
	for name, st := range v.Stacks.All() {
		if st.Value.Source == r.Source {
			next := st.Value
			next.Removing, next.WithVolumes = true, next.WithVolumes || api.IsPreviewSource(r.Source)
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
		r.Source, n, map[bool]string{false: "keeping", true: "deleting"}[api.IsPreviewSource(r.Source)])
	if e.Value.Policy {
		message = "policy source " + r.Source + " removed"
		if info, _ := c.Reviewer.Describe(); info.Lifts != "" {
			message += "; that " + info.Lifts
		}
	}
	res, err := r.Commit(ctx, message, item...)
	if err != nil {
		return res, err
	}
	c.Pipeline(r.Leader).Forget(r.Source)
	if e.Value.Policy {
		return res, c.Pipeline(r.Leader).SetPolicy(ctx, c.Reviewer.LocalPolicy())
	}
	return res, nil
}
