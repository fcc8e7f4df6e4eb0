package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// hub is where the sources of a test are: revisions of stacks in the language of fixtures/kit/scenario, revisions of policy as files.
type hub struct {
	mu    sync.Mutex
	heads map[string]revision
	past  map[string][]revision // all that was pushed, oldest first
	kicks chan struct{}
	loads func(src admission.Source) // called before anything is loaded
	// relates is called before the repository is asked how commits stand to each other.
	relates func(ctx context.Context) error
}

type revision struct {
	id       string
	stacks   string
	problems []manifest.Problem
	policy   fstest.MapFS
	settings string // those of its source, as JSON
	unsigned bool
	file     string // it mounts one with this content, besides
	err      error  // it can't be fetched
	forced   bool   // it took the place of what was pushed before, instead of building on it
}

func (h *hub) push(source string, r revision) {
	h.mu.Lock()
	h.set(source, r)
	h.mu.Unlock()
	h.Trigger("")
}

// set pushes something that nobody tells of. The caller holds mu.
func (h *hub) set(source string, r revision) {
	if h.past == nil {
		h.past = map[string][]revision{}
	}
	h.heads[source], h.past[source] = r, append(h.past[source], r)
}

// pushed finds a commit among all that were pushed, where it was the last time.
func (h *hub) pushed(source, commit string) int {
	for i, r := range slices.Backward(h.past[source]) {
		if scenario.Commit(r.id) == commit {
			return i
		}
	}
	return -1
}

func (h *hub) head(source string) revision {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.heads[source]
}

func (h *hub) Run(ctx context.Context, tip func(context.Context, admission.Tip) error) error {
	for {
		h.mu.Lock()
		var names []string
		for name := range h.heads {
			names = append(names, name)
		}
		h.mu.Unlock()
		for _, name := range names {
			rev, err := h.Newest(ctx, admission.Source{Source: state.Source{Name: name}})
			_ = tip(ctx, admission.Tip{Source: name, Revision: rev, Err: err})
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.kicks:
		}
	}
}

func (h *hub) Follow([]admission.Source) error {
	h.Trigger("")
	return nil
}

func (h *hub) Trigger(string) {
	select {
	case h.kicks <- struct{}{}:
	default:
	}
}

func (h *hub) Load(_ context.Context, src admission.Source, rev manifest.Revision) (*admission.Loaded, error) {
	r := h.head(src.Name)
	if h.loads != nil {
		h.loads(src)
	}
	if r.err != nil {
		return nil, r.err
	}
	if rev.Commit != "" && rev.Commit != scenario.Commit(r.id) {
		h.mu.Lock()
		i := h.pushed(src.Name, rev.Commit)
		if i >= 0 {
			r = h.past[src.Name][i]
		}
		h.mu.Unlock()
		if i < 0 {
			return nil, fmt.Errorf("%s has no commit %s", src.Name, rev.Commit)
		}
	}
	in, err := scenario.Intake(src.Name, r.id, r.stacks)
	if err != nil {
		return nil, err
	}
	in.Bundle.Problems = append(in.Bundle.Problems, r.problems...)
	out := &admission.Loaded{Bundle: in.Bundle, Read: func(ref manifest.BlobRef) ([]byte, error) { return ref.Data, nil }}
	if r.settings != "" {
		in.Bundle.SourceSettings = []byte(r.settings)
	}
	if r.file != "" {
		in.Bundle.Blobs = map[string]manifest.BlobRef{blob.Digest([]byte(r.file)): {Data: []byte(r.file), Size: int64(len(r.file))}}
	}
	if r.unsigned && src.Verify != "" {
		out.Unsigned = &state.Reason{ID: catalog.SourceUnsigned, Message: "it is not signed, and this source requires a signature (" + src.Verify + ")"}
	}
	if src.Policy {
		out.Policy, err = policy.LoadSource(r.policy)
		in.Bundle.Policy = manifest.Canonical(out.Policy)
	}
	return out, err
}

func (h *hub) Newest(_ context.Context, src admission.Source) (manifest.Revision, error) {
	r := h.head(src.Name)
	return manifest.Revision{Ref: "main", Commit: scenario.Commit(r.id)}, r.err
}

func (h *hub) Relation(ctx context.Context, src admission.Source, earlier, commit string) (accept.Relation, error) {
	if h.relates != nil {
		if err := h.relates(ctx); err != nil {
			return "", err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if from, to := h.pushed(src.Name, earlier), h.pushed(src.Name, commit); to >= 0 && to < from {
		if slices.ContainsFunc(h.past[src.Name][to+1:from+1], func(r revision) bool { return r.forced }) {
			return accept.RelationDiverged, nil
		}
		return accept.RelationRewind, nil
	}
	return accept.RelationForward, nil
}

func (h *hub) Check(src admission.Source) error {
	if !strings.HasPrefix(src.URL, "/srv/") {
		return fmt.Errorf("source %s: this is neither a URL nor an absolute path", src.Name)
	}
	return nil
}

func (h *hub) Tidy() error { return nil }

func (h *hub) Test(context.Context, admission.Source) (api.SourceReport, error) {
	return api.SourceReport{}, nil
}

// shelf is a node's images, by their users, and the registries that have others.
type shelf struct {
	runtime.Images
	users map[string]string
	far   *registries
}

// registries have images, as "digest user". What they lack, they are said not to answer for.
type registries struct {
	mu     sync.Mutex
	images map[string]string
	runOn  map[string][]string // platforms
	asked  []string
}

// set puts an image into its registry, or takes its registry away.
func (r *registries) set(ref, image string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.images[ref] = image
}

// questions are the images that were asked for since the last call, sorted.
func (r *registries) questions() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.Sort(r.asked)
	out := strings.Join(r.asked, " ")
	r.asked = nil
	return out
}

func (s shelf) Describe(_ context.Context, ref, _ string) (runtime.Image, error) {
	if s.far == nil {
		return runtime.Image{}, errors.New("registry " + ref + " does not answer")
	}
	s.far.mu.Lock()
	defer s.far.mu.Unlock()
	tag, _, _ := strings.Cut(ref, "@")
	s.far.asked = append(s.far.asked, tag)
	digest, user, _ := strings.Cut(cmp.Or(s.far.images[ref], s.far.images[tag]), " ")
	if digest == "" {
		return runtime.Image{}, errors.New("registry of " + ref + " does not answer")
	}
	return runtime.Image{Digest: digest, Config: runtime.ImageConfig{User: user}}, nil
}

func (s shelf) Platforms(_ context.Context, ref string) ([]string, error) {
	if s.far == nil {
		return nil, errors.New("registry of " + ref + " does not answer")
	}
	s.far.mu.Lock()
	defer s.far.mu.Unlock()
	s.far.asked = append(s.far.asked, ref)
	if runs, known := s.far.runOn[ref]; known {
		return runs, nil
	}
	return nil, errors.New("registry of " + ref + " does not answer")
}

func (s shelf) Local(_ context.Context, ref, _ string) (runtime.Image, error) {
	user, ok := s.users[ref]
	if !ok {
		return runtime.Image{}, runtime.ErrNotFound
	}
	return runtime.Image{Config: runtime.ImageConfig{User: user}}, nil
}

// rig is a node that leads, without a worker: the test says what tasks do.
type rig struct {
	install func(*Node) // adds features before the node runs
	*Node
	*hub
	t    *testing.T
	dir  string
	stop func()
	lead func(ctx context.Context, term uint64) error // in the place of leadTerm

	mu     sync.Mutex
	offset time.Duration // the wall clock's, against the real one
}

type setup struct {
	policy  policy.Options
	sources []state.Source
	images  map[string]string
	far     *registries
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, dir: t.TempDir(), hub: &hub{heads: map[string]revision{}, kicks: make(chan struct{}, 1)}}
	return r
}

// start runs the node, as after a restart when it ran before.
func (r *rig) start(s setup) {
	r.t.Helper()
	st, err := store.Open(store.Options{Dir: filepath.Join(r.dir, "log"), ID: "n1"})
	if err != nil {
		r.t.Fatal(err)
	}
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(r.dir, "blobs")})
	if err != nil {
		r.t.Fatal(err)
	}
	key, err := seal.LoadKey(filepath.Join(r.dir, "key"))
	if err != nil {
		r.t.Fatal(err)
	}
	engine, err := builtin()
	if !reflect.ValueOf(s.policy).IsZero() {
		engine, err = policy.New(r.t.Context(), s.policy)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	cfg := Config{
		ID: "n1", Record: state.Node{Name: "n1", Block: "10.1.0.0/20", Platform: "linux/amd64", CPU: 64e9, Memory: 64 << 30, SealKey: key.Public()},
		Store: st, Sources: r.hub, Blobs: blobs, Key: key, Policy: engine, Now: r.wall, Calendar: new(cron.Calendar),
	}
	for _, src := range s.sources {
		src.Yes, src.URL = true, "/srv/"+src.Name
		cfg.Initial = append(cfg.Initial, admission.Source{Source: src})
	}
	r.Node = New(cfg, worker.Config{Node: "n1", Images: shelf{users: s.images, far: s.far}})
	if r.install != nil {
		r.install(r.Node)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := st.Run(ctx); err != nil {
			r.t.Errorf("store: %v", err)
		}
	})
	wg.Go(func() {
		work := r.leadTerm
		if r.lead != nil {
			work = r.lead
		}
		if err := st.Lead(ctx, work); err != nil {
			r.t.Errorf("lead: %v", err)
		}
	})
	r.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		if err := blobs.Close(); err != nil {
			r.t.Error(err)
		}
	})
	r.t.Cleanup(r.stop)
}

// leads waits until the node leads.
func (r *rig) leads() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 30*time.Second)
	defer cancel()
	if err := r.runInLeaderLoop(ctx, func(*leader) error { return nil }); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) wall() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Add(r.offset)
}

// at sets the wall clock, and has the leader look at it.
func (r *rig) at(day string) {
	r.t.Helper()
	to, err := time.Parse(time.RFC3339, day)
	if err != nil {
		r.t.Fatal(err)
	}
	r.mu.Lock()
	r.offset = time.Until(to)
	r.mu.Unlock()
	if r.Node != nil {
		r.put(state.Set("x", state.Event{Kind: "tick"}))
	}
}

func (r *rig) put(changes ...state.Change) {
	r.t.Helper()
	if _, err := r.propose(r.t.Context(), state.Command{Actor: "test", Items: []state.Item{changes}}); err != nil {
		r.t.Fatal(err)
	}
}

// loseTask deletes a task, whatever the leader writes to it meanwhile.
func (r *rig) loseTask(id string) {
	r.t.Helper()
	err := r.runInLeaderLoop(r.t.Context(), func(*leader) error {
		task, _ := r.View().Tasks.Get(id)
		_, err := r.propose(r.t.Context(), state.Command{Actor: "test", Items: []state.Item{{state.Delete[state.Task](id, task.Version)}}})
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

// until waits for a condition of the view.
func (r *rig) until(what string, ok func(v *state.View) bool) {
	r.t.Helper()
	wait.For(r.t, 30*time.Second, func() error {
		v := r.View()
		if ok(v) {
			return nil
		}
		var out strings.Builder
		for _, st := range status.All(v) {
			fmt.Fprintf(&out, "\n%s %s %s %s %v", st.Name, st.Revision, st.Sync, st.Health, st.Reasons)
		}
		return fmt.Errorf("still waiting for: %s%s", what, out.String())
	})
}

// obey reports of every task that it does as it is told; those of images that are named bad… crash.
func (r *rig) obey(v *state.View) {
	r.t.Helper()
	for id, task := range v.Tasks.All() {
		spec, _ := v.Specs.Get(task.Value.Spec)
		rep := state.Report{Node: "n1", Phase: state.PhaseRunning, Attempt: 1, Health: state.HealthHealthy}
		switch {
		case task.Value.Desired == state.DesiredStop:
			rep = state.Report{Node: "n1", Phase: state.PhaseGone, Attempt: 1}
		case task.Value.Desired == state.DesiredReady:
			rep = state.Report{Node: "n1", Phase: state.PhaseCreated}
		case strings.HasPrefix(spec.Value.Service.Main().Image, "bad"):
			rep.Phase, rep.Health, rep.Failures = state.PhaseWaiting, "", 1
		}
		if old, ok := v.Reports.Get(id); !ok || manifest.Hash(old.Value) != manifest.Hash(rep) {
			r.put(state.Set(id, rep))
		}
	}
}

// status waits until a stack has a sync status and a reason with the text given, while its tasks do as they are told.
func (r *rig) status(stack string, want status.Sync, text string) status.StackStatus {
	r.t.Helper()
	var st status.StackStatus
	r.until(fmt.Sprintf("%s is %s %s", stack, want, text), func(v *state.View) bool {
		r.obey(v)
		st, _ = status.OfStack(v, stack)
		return st.Sync == want && (text == "" || strings.Contains(fmt.Sprint(st.Reasons), text))
	})
	return st
}

// images are the images that tasks of a stack are told to run.
func (r *rig) tasks(stack string) string {
	var out []string
	v := r.View()
	for _, t := range v.Tasks.Below(stack + "/") {
		if t.Value.Desired != state.DesiredStop {
			spec, _ := v.Specs.Get(t.Value.Spec)
			out = append(out, spec.Value.Service.Main().Image)
		}
	}
	return strings.Join(out, " ")
}

func (s shelf) Resolve(ctx context.Context, ref, _ string) (string, error) {
	_, err := s.Platforms(ctx, ref)
	return "sha256:" + ref, err
}
