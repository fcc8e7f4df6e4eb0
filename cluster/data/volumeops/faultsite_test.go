package volumeops

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs the scheduler, the workflow and the agents of two nodes on real files. Containers are imitated: a
// service reads its data when it starts, and writes a new generation of it when it stops.

const (
	repositoryDir = diskRoot + "/nas"
	hostDataDir   = diskRoot + "/host/app"
	// maxTicks is more than any operation or deployment needs.
	maxTicks = 60
)

// testSite has the stack shop on the node n1. It is the replicated state of both nodes.
type testSite struct {
	*testing.T
	*injector
	policy *manifest.Backup // of all services
	key    *seal.Key
	agents map[string]*testAgent
	// isUndoable stands in for a network that sees no client of a new task.
	isUndoable bool
	// duringPause, if set, runs before the work of each pause, and may end its time.
	duringPause func(expire func())

	logLock sync.Mutex
	log     *state.State
	now     atomic.Pointer[plan.Now]

	ticking sync.Mutex
	serving sync.Mutex        // held while n1 sends a volume
	started map[string]bool   // the services that have data
	writers map[string]bool   // the tasks that run on data
	written map[string]string // the last generation, by service
	saved   map[string]string // the generation that a restore is to bring back, by service
	count   int               // of generations
	paused  atomic.Int32
}

// testAgent is one process of a node.
type testAgent struct {
	*service
	ctx context.Context
}

func newTestSite(t *testing.T, d *disk, policy *manifest.Backup, text string) *testSite {
	t.Helper()
	d.decide.Store(nil)
	for _, dir := range []string{diskRoot + "/n1", diskRoot + "/n2", filepath.Dir(hostDataDir), repositoryDir} {
		must(t, os.RemoveAll(dir), os.Mkdir(dir, 0o700))
	}
	must(t, os.WriteFile(repositoryDir+"/last", []byte("10000000\n"), 0o600))
	key, err := seal.NewKey()
	must(t, err)
	password, err := seal.Seal(secretPrefix+"nas", []byte(`{"name": "nas", "url": "`+repositoryDir+`"}`),
		map[string]string{"n1": key.Public(), "n2": key.Public()})
	must(t, err)
	s := &testSite{
		T: t, injector: newInjector(d), policy: policy, key: key, log: state.New(), agents: map[string]*testAgent{},
		started: map[string]bool{}, writers: map[string]bool{}, written: map[string]string{}, saved: map[string]string{},
	}
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	s.now.Store(&plan.Now{Log: start, Wall: start})
	s.apply(state.Item{
		state.Set("git", state.Source{Name: "git", Yes: true}), state.Set(secretPrefix+"nas", password),
		volumes.Repositories.Set("nas", api.Repository{Name: "nas", URL: repositoryDir}),
	})
	s.addNode("n1", "10.1.0.0/20")
	s.push("a", text)
	s.settle()
	for name := range s.written {
		s.saved[name] = s.written[name]
	}
	return s
}

func (s *testSite) addNode(id, block string) {
	s.apply(state.Item{state.Set(id, state.Node{
		Name: id, Block: block, CPU: 4e9, Memory: 8 << 30, Availability: state.Active, DataRoot: diskRoot + "/" + id,
	})})
	s.startAgent(id)
}

// startAgent replaces the agent of a node. Only the disk and the log remain of the old one.
func (s *testSite) startAgent(id string) {
	s.revive(id)
	ctx, exit := context.WithCancel(s.Context())
	link := nodeLink{testSite: s, id: id}
	fake := fakeRuntime{site: s}
	root := diskRoot + "/" + id
	a := &testAgent{ctx: ctx, service: &service{cfg: Config{DataRoot: root}, queries: make(chan struct{}, 1), Host: feature.Host{
		State: link, ID: id, Backend: pinningBackend{site: s}, Logger: slog.New(slog.DiscardHandler),
		Peers:   peer.Set{Dialer: sourceDialer{}, Self: id},
		Secrets: sealedvalues.New(link, sealedvalues.Config{ID: id, Key: s.key}),
		Worker: worker.New(worker.Config{
			Node: id, DataRoot: root, RunDir: root + "/run", Log: link, Runtime: fake, Images: fakeImages{},
			Inspector: fakeCommands{site: s}, Leases: fakeFreezer{site: s},
		}),
	}}}
	s.bypass(func() { a.keeper = newKeeper(a.service) })
	s.agents[id] = a
	s.exits.Store(id, exit)
	s.sweep(a) // its sweeper may come before its worker
}

func (s *testSite) sweep(a *testAgent) {
	s.within("", func() { _ = a.keeper.publish(a.ctx, a.keeper.sweep(s.View())...) })
}

func (s *testSite) View() *state.View {
	s.logLock.Lock()
	defer s.logLock.Unlock()
	return s.log.View()
}

func (s *testSite) Now() plan.Now { return *s.now.Load() }

// Changed never fires: nothing else runs while an agent works.
func (s *testSite) Changed(uint64) <-chan struct{} { return nil }

func (s *testSite) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	s.logLock.Lock()
	defer s.logLock.Unlock()
	cmd.Format = state.Format
	cmd.At = s.Now().Log
	data, err := state.Encode(cmd)
	if err != nil {
		return state.Result{}, err
	}
	res, err := s.log.Apply(s.log.View().Index+1, 1, data)
	if err == nil && len(res.Refused) > 0 {
		err = control.ErrConflict
	}
	return res, err
}

func (s *testSite) Do(_ context.Context, f func() error) error { return f() }

func (s *testSite) ProposePlan(_ context.Context, plan *plan.Plan, _ *state.View) error {
	s.apply(plan.Items...)
	return nil
}

func (s *testSite) apply(items ...state.Item) {
	if len(items) == 0 {
		return
	}
	if _, err := s.Propose(s.Context(), state.Command{Items: items}); err != nil && !errors.Is(err, control.ErrConflict) {
		s.Errorf("apply: %v", err)
	}
}

// nodeLink is a node's access to the log. Each proposal is a step.
type nodeLink struct {
	*testSite
	id string
}

func (l nodeLink) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	// Reports of progress come only on a slow machine.
	if isProgress := bytes.Contains(debug.Stack(), []byte(".performWithProgress(")); !isProgress {
		if errno := l.reach(l.id, fileCall{name: proposal, effect: changes}); errno != 0 {
			return state.Result{}, errno
		}
	}
	res, err := l.testSite.Propose(ctx, cmd)
	isFirst := l.reports.Add(1) == 1 // it repeats the last error
	for _, e := range volumes.OperationReports.OnNode(l.id).All(l.View()) {
		if end := l.endJob.Load(); end != nil && e.Value.Error != "" && !e.Value.Done && !isFirst {
			(*end)() // the next tick stands in for the delay before its next attempt
		}
	}
	return res, err
}

func (nodeLink) Settled() bool { return true }

func (nodeLink) Report(context.Context, []state.Item, []state.Event) error {
	return errors.ErrUnsupported
}

func (s *testSite) push(commit, text string) {
	in, err := scenario.Intake("git", commit, text)
	must(s.T, err)
	for i := range in.Bundle.Stacks {
		stack := &in.Bundle.Stacks[i]
		stack.HasBackups = s.policy != nil
		for k := range stack.Services {
			stack.Services[k].Backup = s.policy
		}
	}
	src, _ := s.View().Sources.Get("git")
	src.Value.Approved = in.Bundle.Revision.Commit
	s.apply(state.Item{state.Set("git", src.Value)})
	s.apply(accept.Revision(s.View(), in).Items...)
}

// request calls the handler of an API operation.
func (s *testSite) request(handle func(*service, feature.Request) (api.Result, error)) {
	r := feature.Request{Leader: s, Write: func(_ context.Context, w feature.Write) (api.Result, error) {
		s.apply(w.Items...)
		return api.Result{}, nil
	}}
	r.ID = fmt.Sprint("request", len(volumes.AllOperations(s.View())))
	r.Stack = "shop"
	_, err := handle(s.agents["n1"].service, r)
	must(s.T, err)
}

func (s *testSite) status() status.StackStatus {
	st, _ := status.OfStack(s.View(), "shop")
	return st
}

// lastOperation returns the zero value if there is none.
func (s *testSite) lastOperation() volumes.Operation {
	if all := volumes.AllOperations(s.View()); len(all) > 0 {
		return all[len(all)-1].Value
	}
	return volumes.Operation{}
}

// run reports whether the deployment and the operations have come to an end.
func (s *testSite) run() bool {
	for range maxTicks {
		before := s.View().Index
		s.advance(5 * time.Second)
		s.runJobs()
		op := s.lastOperation()
		if s.View().Index == before && s.status().Outcome.Kind != "" && (op.ID == "" || op.Phase == volumes.Done) {
			return true
		}
	}
	return false
}

func (s *testSite) settle() {
	s.Helper()
	if !s.run() {
		s.Errorf("it does not end: %+v, with the operation %+v", s.status(), s.lastOperation())
	}
}

// advance lets time pass, and gives the leader and the tasks one turn.
func (s *testSite) advance(elapsed time.Duration) {
	s.ticking.Lock()
	defer s.ticking.Unlock()
	now := s.Now().Log.Add(elapsed)
	s.now.Store(&plan.Now{Log: now, Wall: now})
	s.apply(decide.Decide(s.View(), s.Now()).Items...)
	if _, err := s.agents["n1"].step(s.Context(), s, []string{"shop"}); err != nil {
		s.Errorf("the leader has failed: %v", err)
	}
	for _, e := range s.View().Tasks.All() {
		s.runTask(e.Value)
	}
}

// runJobs gives each node its turn in each operation, as [service.runAgent] does.
func (s *testSite) runJobs() {
	for _, e := range volumes.AllOperations(s.View()) {
		op := e.Value
		for _, node := range op.Workers() {
			r, _ := op.ReportOf(s.View(), node)
			if r.Done || op.Phase == volumes.Loading && op.Parts[0].ReadyTask(s.View(), op.Stack) == nil {
				continue
			}
			a := s.agents[node]
			j := &job{service: a.service, op: op, snapshots: map[int]volumes.PartSnapshot{}, attempt: api.NewRequestID()}
			ctx, cancel := context.WithCancel(a.ctx)
			s.endJob.Store(&cancel)
			s.reports.Store(0)
			s.setStall(func() {
				const longerThanAnyPhase = 25 * time.Hour
				s.advance(longerThanAnyPhase)
				if !j.IsCurrent(s.View()) {
					cancel()
				}
			})
			s.within(string(op.Phase), func() {
				j.Run(ctx)
				cancel()
				s.serving.Lock()
				defer s.serving.Unlock()
			})
			s.endJob.Store(nil)
			s.restartAgents()
		}
	}
}

// restartAgents replaces those that have exited, and reports whether there were any.
func (s *testSite) restartAgents() (hasRestarted bool) {
	for _, id := range state.Keys(s.agents) {
		if s.agents[id].ctx.Err() != nil {
			s.startAgent(id)
			hasRestarted = true
		}
	}
	return hasRestarted
}

// callKeeper calls the keeper as a worker does, and reports whether the agent has survived that.
func (s *testSite) callKeeper(scope, node string, f func(context.Context, *keeper)) bool {
	a := s.agents[node]
	ctx, expire := withExpiry(a.ctx)
	defer expire()
	s.setStall(expire)
	// An exit passes through [expiring] only in another goroutine, and a small copy could end before that has run.
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	exit, _ := s.exits.Load(node)
	s.exits.Store(node, context.CancelFunc(func() {
		stop()
		exit.(context.CancelFunc)()
	}))
	s.within(scope, func() { f(ctx, a.keeper) })
	s.exits.Store(node, exit)
	return !s.restartAgents()
}

func (s *testSite) runTask(t state.Task) {
	spec := s.View().ServiceSpec(t.Spec)
	old, _ := s.View().Reports.Get(t.ID)
	r := state.Report{Node: t.Node, Phase: old.Value.Phase, Attempt: 1}
	r.Images = map[string]string{spec.Name: "sha256:" + spec.Main().Image}
	switch {
	case t.Desired == state.DesiredStop:
		r.Phase = state.PhaseGone
		if s.writers[t.ID] {
			s.writeData(t)
			delete(s.writers, t.ID)
		}
	case r.Phase == "":
		r.Phase = state.PhaseCreated
		s.callKeeper("ahead", t.Node, func(ctx context.Context, k *keeper) { k.Prepare(ctx, t, nil) })
	case r.Phase == state.PhaseCreated && t.Desired == state.DesiredRun && s.beforeStart(t):
		s.readData(t)
		r.Phase = state.PhaseRunning
		r.Health = state.HealthHealthy
		r.StartedUnix = s.Now().Wall.Unix()
		if strings.HasSuffix(spec.Main().Image, ":crash") { // after its migration
			s.writeData(t)
			delete(s.writers, t.ID)
			r.Phase = state.PhaseFailed
			r.Ended = state.Reason{ID: catalog.TaskExited, Message: "exit code 1"}
			r.Failures = 1
		}
	}
	if r.Phase != old.Value.Phase {
		s.apply(state.Item{state.Set(t.ID, r)})
	}
}

// beforeStart reports whether a task may start.
func (s *testSite) beforeStart(t state.Task) bool {
	k := s.agents[t.Node].keeper
	var drafts []*draft
	for _, d := range k.drafts.Range {
		drafts = append(drafts, d.(*draft))
	}
	if _, isDue := checkpoint.RequestFor(s.View(), t, nil); isDue {
		s.saved[t.Service] = s.written[t.Service]
	}
	hasSurvived := s.callKeeper("final", t.Node, func(ctx context.Context, k *keeper) {
		k.BeforeStart(ctx, t, nil, func(string) int { return 0 })
	})
	if w := (&watch{observed: observed{task: t}, host: &hostWatch{}}); s.isUndoable && w.sort(drafts, drafts) {
		k.watches.Store(t.ID, w)
		w.final.Store(new(network.Contact))
		for _, e := range k.store.List() {
			e.IsExclusive = true
			must(s.T, k.store.Put(e), k.publish(s.Context()))
		}
	}
	return hasSurvived
}

// dirsOf returns the directories of a service on a node.
func (s *testSite) dirsOf(t state.Task) (dirs []string) {
	for _, m := range s.View().ServiceSpec(t.Spec).Main().Mounts {
		vol := state.Volume{Kind: m.Kind, Name: m.Source}
		dirs = append(dirs, volume.Dir(diskRoot+"/"+t.Node, "", vol))
	}
	return dirs
}

// writeGeneration leaves a file that changes, one below a directory, and one that no other generation has.
func writeGeneration(dir, generation string) error {
	old, err := filepath.Glob(dir + "/only-*")
	for _, name := range old {
		err = errors.Join(err, os.Remove(name))
	}
	return errors.Join(err, os.MkdirAll(dir+"/sub", 0o700),
		os.WriteFile(dir+"/sub/rows", []byte(generation), 0o600),
		os.WriteFile(dir+"/only-"+generation, []byte(generation), 0o600))
}

// readGeneration fails unless the directories have exactly the files of one generation.
func readGeneration(dirs ...string) (string, error) {
	rows, err := os.ReadFile(dirs[0] + "/sub/rows")
	generation := string(rows)
	for _, dir := range dirs {
		var found []string
		err = errors.Join(err, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				content, _ := os.ReadFile(filepath.Join(dir, name)) // the comparison fails
				found = append(found, name+"="+string(content))
			}
			return err
		}))
		if !slices.Equal(found, []string{"only-" + generation + "=" + generation, "sub/rows=" + generation}) {
			err = errors.Join(err, fmt.Errorf("%s has %q, beside the generation %q", dir, found, generation))
		}
	}
	return generation, err
}

func (s *testSite) writeData(t state.Task) {
	s.count++
	generation := fmt.Sprintf("%s-%d", s.View().ServiceSpec(t.Spec).Main().Image, s.count)
	s.written[t.Service] = generation
	s.bypass(func() {
		for _, dir := range s.dirsOf(t) {
			if err := writeGeneration(dir, generation); err != nil {
				s.Error(err)
			}
		}
	})
}

// readData checks the data on which a task starts: that of its last stop, or that which was to be restored.
func (s *testSite) readData(t state.Task) {
	op := s.lastOperation()
	switch {
	case !s.started[t.Service]:
		s.started[t.Service] = true
		s.writeData(t)
	case op.Phase == volumes.Loading:
		return
	case op.Kind == volumes.Restore && op.Error == "" && op.IsDecided():
		s.expectData(t, s.saved[t.Service])
	default:
		s.expectData(t, s.written[t.Service])
		isMigrated := strings.HasPrefix(s.written[t.Service], "app:crash")
		if image := s.View().ServiceSpec(t.Spec).Main().Image; isMigrated && image == "app:1" {
			s.Errorf("%s starts on the data of its successor", image)
		}
	}
	s.writers[t.ID] = true
}

func (s *testSite) expectData(t state.Task, want string) {
	s.bypass(func() {
		if got, err := readGeneration(s.dirsOf(t)...); err != nil || got != want {
			s.Errorf("%s runs on %q, want %q: %v", t.ID, got, want, err)
		}
	})
}

// runningTasks returns them by service.
func (s *testSite) runningTasks() map[string]state.Task {
	tasks := map[string]state.Task{}
	for id, e := range s.View().Tasks.All() {
		if r, _ := s.View().Reports.Get(id); r.Value.Running() {
			tasks[e.Value.Service] = e.Value
		}
	}
	return tasks
}

type fakeRuntime struct {
	runtime.Runtime
	site *testSite
}

func (f fakeRuntime) List(context.Context) (all []runtime.Container, _ error) {
	for _, t := range f.site.runningTasks() {
		labels := map[string]string{"gitops/node": t.Node, "gitops/task": t.ID}
		all = append(all, runtime.Container{ID: t.Service, Phase: runtime.Running, Labels: labels})
	}
	return all, nil
}

type fakeImages struct{ runtime.Images }

func (fakeImages) Ensure(context.Context, string, string, string) (runtime.Image, error) {
	return runtime.Image{}, nil
}

// fakeFreezer pauses the service db, which writes until then and again afterward.
type fakeFreezer struct {
	worker.Leases
	site *testSite
}

func (fakeFreezer) ExpectPause(time.Duration) bool { return true }

func (f fakeFreezer) Pause(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	s := f.site
	db := s.runningTasks()["db"]
	s.writeData(db)
	s.saved["db"] = s.written["db"]
	defer s.writeData(db)
	s.paused.Add(1)
	defer s.paused.Add(-1)

	ctx, expire := withExpiry(ctx)
	defer expire()
	previous := s.setStall(expire)
	defer func() { s.setStall(previous) }()
	if s.duringPause != nil {
		s.duringPause(expire)
	}
	return errors.Join(work(ctx), ctx.Err())
}

// fakeCommands are the dump and restore commands of the service db. A dump is the name of its generation.
type fakeCommands struct {
	runtime.Inspector
	site *testSite
}

func (f fakeCommands) Exec(ctx context.Context, _ string, req runtime.ExecRequest) (int, error) {
	s := f.site
	db := s.runningTasks()["db"]
	generation := s.written["db"]
	var err error
	if req.Stdin == nil {
		_, err = io.WriteString(req.Stdout, generation[:2])
	} else {
		var dump []byte
		dump, err = io.ReadAll(req.Stdin)
		s.bypass(func() { err = errors.Join(err, writeGeneration(s.dirsOf(db)[0], string(dump))) })
	}
	if errno := s.reach(db.Node, fileCall{name: "command", effect: allocates}); errno != 0 {
		_, err = io.WriteString(req.Stderr, errno.Error())
		return 1, err
	}
	if req.Stdin == nil && err == nil {
		_, err = io.WriteString(req.Stdout, generation[2:])
	}
	return 0, errors.Join(err, ctx.Err())
}

// pinningBackend carries out the rollback of the code.
type pinningBackend struct {
	api.Backend
	site *testSite
}

func (b pinningBackend) View() *state.View { return b.site.View() }

func (b pinningBackend) Operate(context.Context, api.Operation) (api.Result, error) {
	s := b.site
	stack, _ := s.View().Stacks.Get("shop")
	deployment.Follow(&stack.Value, *s.lastOperation().Rollback, s.Now().Log)
	stack.Value.Pinned = &state.Reason{ID: catalog.StackPinned}
	s.apply(state.Item{state.Set("shop", stack.Value)})
	return api.Result{}, nil
}

const sourceSocket = diskRoot + "/n1/api.sock"

// sourceDialer connects n2 to n1.
type sourceDialer struct{}

func (sourceDialer) Client(string) (*api.Client, error) { return api.NewClient(sourceSocket), nil }

// serveSource lets n1 send volumes to n2 until the test ends.
func (s *testSite) serveSource() {
	send := func(ctx context.Context, r api.Reader, req api.VolumeCopyRequest, w io.Writer) error {
		s.serving.Lock()
		defer s.serving.Unlock()
		return s.agents["n1"].sendVolume(ctx, r, req, w)
	}
	server := api.NewServer(api.Config{Backend: pinningBackend{site: s}, Routes: []api.Route{api.NodeVolumeCopy.HandleStream(send)}})
	listener, err := new(net.ListenConfig).Listen(s.Context(), "unix", sourceSocket)
	must(s.T, err)
	var group sync.WaitGroup
	s.Cleanup(group.Wait)
	group.Go(func() {
		_ = server.Serve(s.Context(), listener, func(net.Conn) api.Caller { return api.Caller{Role: "node", Node: "n2"} })
	})
}

// expiring is a context whose deadline passes on request.
type expiring struct {
	context.Context
}

func withExpiry(parent context.Context) (ctx context.Context, expire func()) {
	ctx, cancel := context.WithCancelCause(parent)
	return expiring{ctx}, func() { cancel(context.DeadlineExceeded) }
}

func (c expiring) Err() error { return context.Cause(c.Context) }

// Value hides the wrapped context, from which derived ones would otherwise take their error.
func (expiring) Value(any) any { return nil }
