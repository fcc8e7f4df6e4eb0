package sources

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/pullrequest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// previewCluster is the entry under clusters: in gitops.yaml that applies to previews.
const previewCluster = "preview"

// Reviews extends [Sources] with pull requests, previews and commits. These use their own stores and
// render caches, so they never hold a lock that a deployment needs.
type Reviews struct {
	*Sources
	view func() *state.View

	stateMu   sync.Mutex
	latest    map[string]loadedSource
	stores    map[[2]string]*Sources // by source and purpose
	wakeups   map[string]chan struct{}
	triggered map[string]bool // preview sources
	loaded    chan struct{}
}

var (
	_ admission.Pacer              = (*Reviews)(nil)
	_ admission.CheckReader        = (*Reviews)(nil)
	_ admission.AncestorFinder     = (*Reviews)(nil)
	_ admission.MergeAdvisor       = (*Reviews)(nil)
	_ pullrequest.SignatureChecker = (*Reviews)(nil)
)

// loadedSource is what the latest Load of a followed revision saw.
type loadedSource struct {
	admission.Source
	commit string
	rules  manifest.Automation
}

// NewReviews wraps s. It opens nothing until it is used.
func NewReviews(s *Sources, view func() *state.View) *Reviews {
	return &Reviews{
		Sources: s, view: view, loaded: make(chan struct{}),
		latest: map[string]loadedSource{}, stores: map[[2]string]*Sources{},
		wakeups: map[string]chan struct{}{}, triggered: map[string]bool{},
	}
}

func (r *Reviews) latestOf(source string) loadedSource {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	return r.latest[source]
}

// IsReady reports whether a source has been loaded with its current settings, and these need no approval.
// It implements [pullrequest.Repositories].
func (r *Reviews) IsReady(source string) bool {
	latest := r.latestOf(source)
	e, _ := r.view().Sources.Get(source)
	// Another branch would close the pull requests, and so delete their previews.
	isHeld := e.Value.Omitted.Flags(e.Value.Seen.Ref) != ""
	return latest.Name != "" && hasSameContent(&latest.Source.Source, &e.Value) && !isHeld
}

func hasSameContent(a, b *state.Source) bool {
	return a.Branch == b.Branch && a.Tag == b.Tag && a.TagRange == b.TagRange && a.Path == b.Path && a.Verify == b.Verify
}

func (r *Reviews) storesDir() string { return filepath.Join(r.config.Dir, "reviews") }

// open returns a source with its store for one purpose.
func (r *Reviews) open(source, purpose string) (_ *Sources, _ admission.Source, err error) {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	src, ok := r.latest[source]
	if !ok {
		return nil, src.Source, errors.New("source " + source + " has not been fetched yet; try again")
	}
	key, config := [2]string{source, purpose}, r.config
	config.Dir = filepath.Join(r.storesDir(), source, purpose)
	if purpose == previewCluster {
		config.Cluster, config.hostCluster = previewCluster, new(config.Cluster)
	}
	if r.stores[key] == nil {
		r.stores[key], err = Open(config)
	}
	return r.stores[key], src.Source, err
}

// Tidy also removes the stores of sources that no longer exist.
func (r *Reviews) Tidy() error {
	err := r.Sources.Tidy()
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	isGone := func(name string) bool { return r.view().Sources.Ref(name) == nil }
	maps.DeleteFunc(r.latest, func(name string, _ loadedSource) bool { return isGone(name) })
	maps.DeleteFunc(r.triggered, func(name string, _ bool) bool { return isGone(name) })
	for key, s := range r.stores {
		if s != nil && isGone(key[0]) {
			err = errors.Join(err, s.Close())
			delete(r.stores, key)
		}
	}
	dirs, _ := os.ReadDir(r.storesDir()) // usually missing
	for _, dir := range dirs {
		if isGone(dir.Name()) {
			removeErr := os.RemoveAll(filepath.Join(r.storesDir(), dir.Name()))
			err = errors.Join(err, removeErr)
		}
	}
	return err
}

// Wakeups implements [pullrequest.Repositories].
func (r *Reviews) Wakeups(source string) <-chan struct{} { return r.wakeupsOf(source) }

func (r *Reviews) wakeupsOf(source string) chan struct{} {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	if r.wakeups[source] == nil {
		r.wakeups[source] = make(chan struct{}, 1)
	}
	return r.wakeups[source]
}

func (r *Reviews) wake(source string) {
	select {
	case r.wakeupsOf(source) <- struct{}{}:
	default:
	}
}

func (r *Reviews) wakeMatching(match func(git.Spec) bool) {
	for name, e := range r.view().Sources.All() {
		if e.Value.Auth != "" && (match == nil || match(git.Spec{URL: e.Value.URL})) {
			r.wake(name)
		}
	}
}

// Trigger also marks preview sources, which the watcher does not follow.
func (r *Reviews) Trigger(source string) {
	r.Sources.Trigger(source)
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	for name := range r.view().Sources.Below(source) {
		if api.IsPreviewSource(name) && (source == "" || name == source) {
			r.triggered[name] = true
		}
	}
}

// TakeTrigger implements [pullrequest.Repositories].
func (r *Reviews) TakeTrigger(source string) bool {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	defer delete(r.triggered, source)
	return r.triggered[source]
}

// Follow leaves out preview sources, whose commit the reviewer chooses. A source that follows tags can review pull
// requests before its first tag has passed its checks.
func (r *Reviews) Follow(list []admission.Source) error {
	r.stateMu.Lock()
	for _, src := range list {
		if src.FollowsTags() && r.latest[src.Name].commit == "" {
			r.latest[src.Name] = loadedSource{Source: src}
		}
	}
	r.stateMu.Unlock()
	isPreview := func(s admission.Source) bool { return api.IsPreviewSource(s.Name) }
	return r.Sources.Follow(slices.DeleteFunc(slices.Clone(list), isPreview))
}

// Notify also triggers a poll of pull requests.
func (r *Reviews) Notify(source string) {
	r.wake(source)
	r.Sources.Notify(source)
}

// Newest also triggers a poll of pull requests, so that a sync covers them.
func (r *Reviews) Newest(ctx context.Context, src admission.Source) (manifest.Revision, error) {
	if api.IsPreviewSource(src.Name) {
		preview, err := pullrequest.PreviewOf(r.view(), src.Name)
		return preview.Revision(), err
	}
	r.wake(src.Name)
	return r.Sources.Newest(ctx, src)
}

// Relation allows a preview to follow a force push.
func (r *Reviews) Relation(ctx context.Context, src admission.Source, from, to string) (accept.Relation, error) {
	if api.IsPreviewSource(src.Name) {
		return accept.RelationForward, nil
	}
	return r.Sources.Relation(ctx, src, from, to)
}

// Load isolates the stacks of a preview source, and remembers the rules of any other.
func (r *Reviews) Load(ctx context.Context, src admission.Source, rev manifest.Revision) (*admission.Loaded, error) {
	if api.IsPreviewSource(src.Name) {
		return r.loadPreview(ctx, src)
	}
	loaded, err := r.Sources.Load(ctx, src, rev)
	if err != nil || rev.Commit == "" || src.EnabledService != "" {
		return loaded, err
	}
	if !r.IsReady(src.Name) {
		defer r.wake(src.Name)
	}
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	if e := r.view().Sources.Ref(src.Name); e != nil && !hasSameContent(&src.Source, &e.Value) {
		return loaded, nil // its settings have changed meanwhile
	}
	r.latest[src.Name] = loadedSource{src, rev.Commit, loaded.Bundle.Automation}
	close(r.loaded)
	r.loaded = make(chan struct{})
	return loaded, nil
}

func (r *Reviews) loadPreview(ctx context.Context, src admission.Source) (*admission.Loaded, error) {
	preview, err := pullrequest.PreviewOf(r.view(), src.Name)
	if err != nil {
		return nil, err
	}
	s, parent, err := r.open(preview.Source, previewCluster)
	if err != nil {
		return nil, err
	}
	src.Source, src.Credentials = parent.Source, parent.Credentials // the stored values remain the preview's
	values := *cmp.Or(src.Values, &manifest.Values{})
	values.OmitEncrypted, src.Values = true, &values
	loaded, err := s.renderMerge(ctx, src, preview.Commit, preview.Commit)
	if why, bad := unsigned(err); bad {
		loaded = &admission.Loaded{Bundle: &manifest.Bundle{}, Unsigned: why}
	} else if err != nil {
		return nil, err
	}
	loaded.Bundle, err = preview.Isolate(loaded.Bundle, forge.Settings(parent).Previews)
	return loaded, err
}

func (s *Sources) renderMerge(ctx context.Context, src admission.Source, base, head string) (*admission.Loaded, error) {
	var loaded *admission.Loaded
	err := s.store.VisitMerge(ctx, src.Name, spec(src), base, head, func(co *git.Checkout) (err error) {
		loaded, err = renderFetching(ctx, co, func() (*admission.Loaded, error) { return s.render(ctx, src, co) })
		return err
	})
	return loaded, err
}

// DefaultBranch implements [pullrequest.Repositories].
func (r *Reviews) DefaultBranch(ctx context.Context, source string) (manifest.Revision, error) {
	tip, err := r.store.Resolve(ctx, withRef(spec(r.latestOf(source).Source), "", ""))
	return revision(tip), err
}

// Merge implements [pullrequest.Repositories].
func (r *Reviews) Merge(
	ctx context.Context, source, base, head string, values *manifest.Values,
) (*manifest.Bundle, []string, error) {
	s, src, err := r.open(source, "plan")
	if err == nil && base == "" {
		base, err = s.store.Parent(ctx, spec(src), head)
	}
	if err != nil {
		return nil, nil, err
	}
	stored, _ := r.view().Sources.Get(source)
	src.DefaultTag = admission.PlannedTag(ctx, s, src, stored.Value.Accepted)
	src.Values = values
	src.Verify = "" // nothing runs, and it is the merge that must be signed
	before, err := s.renderMerge(ctx, src, base, base)
	if errors.Is(err, git.PathNotFound) {
		before = &admission.Loaded{Bundle: &manifest.Bundle{}}
	} else if err != nil {
		return nil, nil, err
	}
	after, err := s.renderMerge(ctx, src, base, head)
	permanent := []git.Reason{git.Conflict, git.Hostile, git.TooLarge, git.PathNotFound}
	if e, ok := errors.AsType[*git.Error](err); ok && slices.Contains(permanent, e.Reason) {
		return nil, nil, pullrequest.CommitError(e.Text + "; " + cmp.Or(e.WayOut, "push a new commit"))
	} else if err != nil {
		return nil, nil, err
	}
	if after.Incomplete && !before.Incomplete && !after.Bundle.Incomplete { // a failed download is among the problems
		return nil, nil, errors.New("a submodule or LFS file cannot be fetched; see `gitopsctl plan --revision`")
	}
	note := func(stack, message string) {
		after.Bundle.Problems = append(after.Bundle.Problems, manifest.Problem{
			Severity: manifest.Notice, Rule: "plan.head-commit", Stack: stack, Message: message,
		})
	}
	for _, found := range after.Bundle.Found {
		if found.UsesCommit && head != base && !src.FollowsTags() {
			note(found.Name, "GITOPS_COMMIT is the head of the pull request here; the merge gets another commit")
		}
	}
	if tag := cmp.Or(src.Tag, src.DefaultTag); tag != "" {
		note("", "This plan has all changes since the tag "+tag+", which it keeps as GITOPS_TAG; the next tag deploys them")
	}
	inlineNewFiles(before.Bundle, after)
	return after.Bundle, changedStacks(before.Bundle, after.Bundle), nil
}

// Limits of the files that a plan can show as text.
const (
	maxInlinedFile = 256 << 10
	maxInlined     = 8 << 20
)

// inlineNewFiles puts the content of changed files into the bundle, because no blob store has it before the merge.
func inlineNewFiles(before *manifest.Bundle, after *admission.Loaded) {
	blobs, left := maps.Clone(after.Bundle.Blobs), int64(maxInlined)
	for _, digest := range slices.Sorted(maps.Keys(blobs)) {
		ref := blobs[digest]
		if _, isOld := before.Blobs[digest]; isOld || ref.Data != nil || ref.Size > min(maxInlinedFile, left) {
			continue
		}
		if data, err := after.Read(ref); err == nil { // otherwise the plan says that the content is not available
			ref.Data, left = data, left-ref.Size
			blobs[digest] = ref
		}
	}
	after.Bundle.Blobs = blobs
}

// changedStacks returns the sorted names of the stacks that are added, removed or rendered differently.
func changedStacks(before, after *manifest.Bundle) []string {
	stacks := map[string]*manifest.Stack{}
	for i := range before.Stacks {
		stacks[before.Stacks[i].Name] = &before.Stacks[i]
	}
	isEqual := map[string]bool{} // far cheaper than a hash, because cached renderings share their memory
	for i := range after.Stacks {
		isEqual[after.Stacks[i].Name] = reflect.DeepEqual(stacks[after.Stacks[i].Name], &after.Stacks[i])
	}
	old, current := fingerprints(before, isEqual), fingerprints(after, isEqual)
	all := maps.Clone(old)
	maps.Copy(all, current)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		return old[name] == current[name]
	})
}

func fingerprints(b *manifest.Bundle, isEqual map[string]bool) map[string]string {
	out := map[string]string{}
	for _, found := range b.Found {
		out[found.Name] = found.Dir
	}
	for i := range b.Stacks {
		if st := &b.Stacks[i]; !isEqual[st.Name] {
			out[st.Name] += manifest.Hash([]any{st, st.SecretValues, st.Metadata})
		}
	}
	for _, read := range b.StoreReads { // two unread paths render alike
		out[read.Stack] += read.Origin()
	}
	for _, p := range b.Problems {
		if p.Stack != "" && p.Severity == manifest.Error {
			out[p.Stack] += p.String()
		}
	}
	return out
}

// Contains implements [pullrequest.Repositories].
func (r *Reviews) Contains(ctx context.Context, source, tip, commit string) (bool, error) {
	s, src, err := r.open(source, "plan")
	if err != nil {
		return false, err
	}
	return s.store.Contains(ctx, spec(src), r.latestOf(source).commit, tip, commit)
}

// Rendered also counts the stacks of plans and previews.
func (r *Reviews) Rendered() int {
	n := r.Sources.Rendered()
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	for _, s := range r.stores {
		if s != nil {
			n += s.Rendered()
		}
	}
	return n
}
