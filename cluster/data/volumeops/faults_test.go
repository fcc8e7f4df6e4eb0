package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs each operation once to list its steps, and then once for each step and fault.

// fault is what happens at a step.
type fault string

const (
	ioError fault = "IO error" // the step fails once
	// fullDisk fails the step, and all later ones that need space, until the cluster has come to rest.
	fullDisk fault = "full disk"
	// missedDeadline holds the step until its time is over.
	missedDeadline fault = "missed deadline"
	// death lets nothing more of the agent reach its disk or the log. Another one then starts.
	death fault = "death"
	// cleanStop lets the agent finish its calls. Another one then starts.
	cleanStop fault = "clean stop"
)

// truths has what the reason for a failure must mention.
var truths = map[fault]*regexp.Regexp{
	ioError:        regexp.MustCompile(`(?i)input/output error`),
	fullDisk:       regexp.MustCompile(`(?i)no space left|free disk space`),
	missedDeadline: regexp.MustCompile(`timed out|in time|was stopped for`),
	// The other node of a move sees only that its stream fails.
	death:     regexp.MustCompile(`agent (has )?restarted|` + errDead.Error()),
	cleanStop: regexp.MustCompile(`agent (has )?restarted`),
}

// errDead is the result of each call of an agent that has died.
const errDead = syscall.EOWNERDEAD

// proposal names the steps that write to the log.
const proposal = "propose"

// step is a call of an agent. Its name does not depend on the order of concurrent calls.
type step struct {
	name string
	fileCall
}

// isTurningPoint reports whether a step decides what the next agent finds.
func (st step) isTurningPoint() bool {
	return slices.Contains([]string{"rename", "link", "restic", "command", proposal}, st.fileCall.name)
}

// canSuffer reports whether a fault at a step differs from that at its neighbors. A read leaves no trace, a failed
// proposal is only repeated, and only a checkpoint tells a clean stop from a death.
func (st step) canSuffer(f fault) bool {
	isCheckpoint := strings.HasPrefix(st.name, "ahead ") || strings.HasPrefix(st.name, "final ")
	switch call := st.fileCall.name; f {
	case ioError:
		return call != proposal
	case fullDisk:
		return st.effect == allocates
	case death:
		return st.isTurningPoint() || call == "write" || call == "mkdir" || call == "remove"
	default:
		return (st.isTurningPoint() || call == "write") && (f == missedDeadline || isCheckpoint)
	}
}

var (
	// dataFile matches the end of the name of a step on a file of a service, and marker that of one on an entry of a
	// work directory.
	dataFile = regexp.MustCompile(`/(only-|sub).*`)
	marker   = regexp.MustCompile(`/\.gitopsd/[^/]+/[^/]+$`)
)

// kind is equal for the steps of a phase that repeat one call: on the same path, or on the files of one tree. All reads of
// a phase with one system call are of one kind, except those that find out how far an operation is.
func (st step) kind() string {
	unnumbered, _, _ := strings.Cut(st.name, " #")
	anyPath, _, _ := strings.Cut(unnumbered, " /")
	switch {
	case st.isTurningPoint():
		return st.name
	case st.effect == reads && (st.fileCall.name != "stat" || !marker.MatchString(unnumbered)),
		slices.Contains([]string{"chown", "chmod", "touch", "truncate"}, st.fileCall.name),
		st.fileCall.name == "mkdir" && !strings.Contains(unnumbered, "/.gitopsd/"):
		return anyPath
	}
	return dataFile.ReplaceAllString(unnumbered, "/*")
}

// injector lists the steps of the agents, and has faults strike at some of them.
type injector struct {
	*disk
	exits   sync.Map // a context.CancelFunc by node
	endJob  atomic.Pointer[context.CancelFunc]
	reports atomic.Int32 // of the current job

	mu      sync.Mutex
	stall   func() // ends the time of the current work
	isArmed bool
	scope   string // the phase; calls outside of one are no steps
	counts  map[string]int
	steps   []step
	// choose returns the fault of a step, or "".
	choose     func(step) fault
	full, dead map[string]bool // by node
}

func newInjector(d *disk) *injector {
	return &injector{disk: d, counts: map[string]int{}, full: map[string]bool{}, dead: map[string]bool{}}
}

func (in *injector) arm(choose func(step) fault) {
	in.locked(func() {
		in.isArmed = true
		in.choose = choose
	})
	in.decide.Store(new(func(call fileCall, path string) (syscall.Errno, func()) {
		node, _, _ := strings.Cut(strings.TrimPrefix(path, diskRoot+"/"), "/")
		switch node {
		case "host":
			node = "n1"
		case "bin":
			return 0, nil
		}
		return in.evaluate(node, call, path)
	}))
}

// disarm ends all faults.
func (in *injector) disarm() {
	in.decide.Store(nil)
	in.locked(func() {
		in.isArmed = false
		clear(in.full)
	})
}

func (in *injector) locked(f func()) {
	in.mu.Lock()
	defer in.mu.Unlock()
	f()
}

func (in *injector) setStall(stall func()) (previous func()) {
	in.locked(func() { previous, in.stall = in.stall, stall })
	return previous
}

func (in *injector) revive(node string) { in.locked(func() { delete(in.dead, node) }) }

func (in *injector) within(scope string, f func()) {
	var outer string
	in.locked(func() { outer, in.scope = in.scope, scope })
	defer in.locked(func() { in.scope = outer })
	f()
}

// randomName matches what varies in the names of temporary files.
var randomName = regexp.MustCompile(`(\.json|\.spool-|/\.[0-9a-f]{8})[0-9a-f]+`)

// reach returns the error of a step that is no system call.
func (in *injector) reach(node string, call fileCall) syscall.Errno {
	errno, delay := in.evaluate(node, call, "")
	if delay != nil {
		delay()
	}
	return errno
}

// evaluate decides a call on the disk of a node, or on that of the repository.
func (in *injector) evaluate(disk string, call fileCall, path string) (errno syscall.Errno, delay func()) {
	node := strings.Replace(disk, "nas", "n1", 1)
	var f fault
	in.locked(func() {
		if in.isArmed && in.scope != "" {
			name := fmt.Sprint(in.scope, " ", node, " ", call.name, " ", randomName.ReplaceAllString(path, "$1"))
			in.counts[name]++
			st := step{fmt.Sprint(name, " #", in.counts[name]), call}
			in.steps = append(in.steps, st)
			f = in.choose(st)
		}
		in.full[disk] = in.full[disk] || f == fullDisk
		in.dead[node] = in.dead[node] || f == death
		switch {
		case in.dead[node]:
			errno = errDead
		case in.full[disk] && call.effect == allocates && (call.name != "mkdir" || f != "" || !in.isPresent(path)):
			errno = syscall.ENOSPC
		case f == ioError:
			errno = syscall.EIO
		case f == missedDeadline:
			delay = in.stall
		}
	})
	if f == death || f == cleanStop {
		exit, _ := in.exits.Load(node)
		exit.(context.CancelFunc)()
	}
	return errno, delay
}

// isPresent uses a call that is never held.
func (*injector) isPresent(path string) bool { return syscall.Access(path, 0) == nil }

const (
	appWithFiles = "shop\n  app app:1 volume=files:/files bind=" + hostDataDir
	appWithDB    = "shop\n  app app:1 volume=files:/files env.DB=db\n  db postgres:15 volume=rows"
	appOnHost    = "shop\n  app app:1 bind=" + hostDataDir
	appInVolume  = "shop\n  app app:1 volume=files:/files"
	onlyDB       = "shop\n  db postgres:15 volume=rows"
)

var (
	stoppedPolicy = &manifest.Backup{Repository: "nas", Consistency: manifest.ConsistencyStopped, KeepLast: 1}
	shortPolicy   = &manifest.Backup{Repository: "nas", Consistency: manifest.ConsistencyStopped, Default: true, MaxSize: 1 << 20}
	hostPolicy    = &manifest.Backup{Repository: "nas", Consistency: manifest.ConsistencyStopped, MaxSize: 1 << 20}
	dumpPolicy    = &manifest.Backup{
		Repository: "nas", Consistency: manifest.ConsistencyDump, Dump: []string{"dump"}, Restore: []string{"load"},
	}
)

// faultCase is an operation on a stack.
type faultCase struct {
	stack  string
	policy *manifest.Backup
	// prepare, if set, runs without faults.
	prepare, start func(*testSite)
}

func bumpTo(tag, stack string) func(*testSite) {
	return func(s *testSite) { s.push("b", strings.Replace(stack, "app:1", "app:"+tag, 1)) }
}

func (s *testSite) backUp() {
	s.request(func(a *service, r feature.Request) (api.Result, error) {
		return a.startBackup(s.Context(), r, api.VolumeSelection{})
	})
}

// backUpAndGoOn leaves a snapshot of older data.
func (s *testSite) backUpAndGoOn() {
	s.backUp()
	s.settle()
	maps.Copy(s.saved, s.written)
	for _, t := range s.runningTasks() {
		s.writeData(t)
	}
}

func (s *testSite) restore() {
	part := s.lastOperation().Parts[0]
	use := api.SnapshotUse{Snapshot: part.Snapshot.ID, Service: part.Service}
	for _, vol := range part.Volumes {
		use.Volumes = append(use.Volumes, volumes.Key(vol))
	}
	s.request(func(a *service, r feature.Request) (api.Result, error) {
		return a.useSnapshots(s.Context(), r, api.SnapshotSelection{Items: []api.SnapshotUse{use}})
	})
}

// crashAfterCheckpoint stops short of the undo.
func (s *testSite) crashAfterCheckpoint() {
	s.isUndoable = true
	bumpTo("crash", appWithFiles)(s)
	for i := 0; i < maxTicks && s.lastOperation().ID == ""; i++ {
		s.advance(5 * time.Second)
	}
	s.isUndoable = false
}

func (s *testSite) rollBackWithData() {
	_, plan, err := volumestatus.PlanRollback(s.View(), "shop", "")
	must(s.T, err)
	s.request(func(a *service, r feature.Request) (api.Result, error) {
		return a.startRollback(s.Context(), r, api.VolumeOperationRef{ID: plan.Backup})
	})
}

func (s *testSite) move() {
	s.request(func(a *service, r feature.Request) (api.Result, error) {
		r.Volume = "n1/volume/shop_files"
		r.Node = "n2"
		return a.startMove(s.Context(), r, api.VolumeMove{})
	})
}

var faultCases = map[string]faultCase{
	"checkpoint":           {stack: appWithDB, start: bumpTo("2", appWithDB)},
	"checkpoint-host-path": {stack: appOnHost, start: bumpTo("2", appOnHost)},
	"undo":                 {stack: appWithFiles, prepare: (*testSite).crashAfterCheckpoint, start: func(*testSite) {}},
	"rollback-with-data": {stack: appWithDB, start: (*testSite).rollBackWithData, prepare: func(s *testSite) {
		bumpTo("2", appWithDB)(s)
		s.settle()
	}},
	"backup":            {stack: appInVolume, policy: stoppedPolicy, start: (*testSite).backUp},
	"backup-short-stop": {stack: appOnHost, policy: shortPolicy, start: (*testSite).backUp},
	"backup-dump":       {stack: onlyDB, policy: dumpPolicy, start: (*testSite).backUp},
	"restore":           {stack: appInVolume, policy: stoppedPolicy, prepare: (*testSite).backUpAndGoOn, start: (*testSite).restore},
	"restore-host-path": {stack: appOnHost, policy: hostPolicy, prepare: (*testSite).backUpAndGoOn, start: (*testSite).restore},
	"restore-dump":      {stack: onlyDB, policy: dumpPolicy, prepare: (*testSite).backUpAndGoOn, start: (*testSite).restore},
	"move": {stack: appInVolume, start: (*testSite).move, prepare: func(s *testSite) {
		s.addNode("n2", "10.2.0.0/20")
		s.serveSource()
	}},
}

// run returns the steps that the operation has taken. With an empty fault, it must succeed.
func (c faultCase) run(t *testing.T, d *disk, f fault, at string) []step {
	t.Helper()
	s := newTestSite(t, d, c.policy, c.stack)
	if c.prepare != nil {
		c.prepare(s)
	}
	s.arm(func(st step) fault {
		if st.name != at {
			return ""
		}
		if f == ioError || f == missedDeadline { // no later call needs a verdict
			d.decide.Store(nil)
		}
		return f
	})
	c.start(s)
	if hasEnded := s.run(); !hasEnded {
		s.expectWait(f)
	}
	s.sweep(s.agents["n1"])
	s.expectWholeCopies(f)
	s.disarm()
	s.settle()
	for _, a := range s.agents {
		s.sweep(a)
	}
	s.expectWholeCopies(f)
	s.expectWholeSnapshots()
	s.expectOutcome(f)
	if f != "" && !slices.ContainsFunc(s.steps, func(st step) bool { return st.name == at }) {
		t.Error("the step was not reached")
	}
	return s.steps
}

func TestEachStepMayFail(t *testing.T) {
	for name, c := range faultCases {
		t.Run(name, func(t *testing.T) {
			isolate(t, func(d *disk) {
				returnTimeout = pingInterval // this process runs no other test
				var steps []step
				if !t.Run("no fault", func(t *testing.T) { steps = c.run(t, d, "", "") }) {
					return
				}
				for _, f := range slices.Sorted(maps.Keys(truths)) {
					for i, st := range selectSteps(steps, f) {
						t.Run(string(f)+" at "+strings.ReplaceAll(st.name, "/", ":"), func(t *testing.T) { c.run(t, d, f, st.name) })
						if i%runsPerCollection == 0 {
							runtime.GC()
						}
					}
				}
			})
		})
	}
}

// runsPerCollection limits the memory of an isolated test, which has no automatic garbage collection.
const runsPerCollection = 3

// selectSteps returns the steps that a fault is to strike: the first of each kind, or with FAULTS=all each one. With -short
// or -race, it returns a sample of them.
func selectSteps(steps []step, f fault) (selected []step) {
	const sampleInterval = 10
	build, _ := debug.ReadBuildInfo()
	isSample := testing.Short() || build != nil && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	seen := map[string]bool{}
	for _, st := range steps {
		kind := st.kind()
		if os.Getenv("FAULTS") == "all" {
			kind = st.name
		}
		if !st.canSuffer(f) || seen[kind] {
			continue
		}
		if !isSample || len(seen)%sampleInterval == 0 {
			selected = append(selected, st)
		}
		seen[kind] = true
	}
	return selected
}

func (s *testSite) expectTruth(f fault, reason string) {
	s.Helper()
	if truth := truths[f]; truth == nil || !truth.MatchString(reason) {
		s.Errorf("the reason is %q", reason)
	}
}

// expectWait checks an operation that keeps its services stopped. Only a lasting fault may cause that.
func (s *testSite) expectWait(f fault) {
	s.Helper()
	notices := volumestatus.Notices(s.View(), s.Now())
	at := slices.IndexFunc(notices, func(n api.Notice) bool { return n.ID == catalog.VolumeHolding })
	if at < 0 || f != fullDisk {
		s.Errorf("it waits, with the notices %v: %+v", notices, s.lastOperation())
		return
	}
	s.expectTruth(f, notices[at].Message)
}

// expectWholeCopies checks that each listed copy has the data that it stands for, and that each gap is listed.
func (s *testSite) expectWholeCopies(f fault) {
	s.Helper()
	if s.paused.Load() != 0 {
		s.Error("the database is still paused")
	}
	checkpoints := 0
	for _, c := range state.CopiesOf(s.View(), "shop") {
		want := s.written[cmp.Or(c.Service, "app")] // no task writes between the stop for an operation and the end of a test
		if c.Kind == state.CopyCheckpoint {
			want = s.saved[c.Service]
			checkpoints++
		}
		if c.IsGap() {
			s.expectTruth(f, c.Skipped)
		}
		if c.IsUsable() && !c.IsRestored {
			s.bypass(func() {
				if got, err := readGeneration(c.Path); err != nil || got != want {
					s.Errorf("the %s copy of %s has %q, want %q: %v", c.Kind, c.Volume.Name, got, want, err)
				}
			})
		}
	}
	isBumped := s.lastOperation().ID == ""
	if want := s.View().Volumes.Len(); isBumped && checkpoints != want {
		s.Errorf("%d of %d volumes have a checkpoint or a note", checkpoints, want)
	}
}

// expectWholeSnapshots checks each snapshot that a restore would accept, and that of a successful backup.
func (s *testSite) expectWholeSnapshots() {
	s.Helper()
	if s.policy == nil {
		return
	}
	all, err := s.agents["n1"].readSnapshots(s.Context(), api.SnapshotQuery{Stack: "shop", Repository: "nas"})
	must(s.T, err)
	op := s.lastOperation()
	isMissing := op.Error == ""
	for _, snapshot := range all {
		dir := filepath.Join(repositoryDir, snapshot.ID)
		dump, err := os.ReadFile(filepath.Join(dir, dumpFile))
		got := string(dump)
		for _, path := range snapshot.Volumes {
			if snapshot.Consistency != manifest.ConsistencyDump {
				got, err = readGeneration(dir + path)
			}
		}
		want := s.written[snapshot.Service]
		if op.Kind == volumes.Restore {
			want = s.saved[snapshot.Service]
		}
		isOfEarlierAttempt := op.IsRepeat && snapshot.Operation != op.ID // its task has written again since
		if err != nil || got != want && !isOfEarlierAttempt {
			s.Errorf("snapshot %s has %q, want %q: %v", snapshot.ID, got, want, err)
		}
		isMissing = isMissing && snapshot.ID != op.Parts[0].Snapshot.ID
	}
	if isMissing {
		s.Errorf("the repository lacks the snapshot of %+v", op)
	}
}

// expectOutcome checks that all services run on the data that the result promises, or that a failed update stalls.
func (s *testSite) expectOutcome(f fault) {
	s.Helper()
	op, st, running := s.lastOperation(), s.status(), s.runningTasks()
	if op.Error != "" {
		s.expectTruth(f, op.Error)
	}
	if op.Undoes != "" && op.Error != "" {
		if st.Outcome.Kind != state.Stalled {
			s.Errorf("the outcome is %+v", st.Outcome)
		}
		s.expectTruth(f, st.Outcome.Reason.Message)
		return
	}
	want := s.written
	if op.Kind == volumes.Restore && op.Error == "" {
		want = s.saved
		s.expectReplacedData()
	}
	for name := range s.started {
		t, isRunning := running[name]
		if !isRunning || op.Kind == volumes.Move && (t.Node == "n2") != (op.Error == "") {
			s.Errorf("%s does not run where it should: %+v, after %+v", name, st, op)
			continue
		}
		s.expectData(t, want[name])
	}
	if op.ID != "" {
		return
	}
	hasGap := slices.ContainsFunc(state.CopiesOf(s.View(), "shop"), func(c state.Copy) bool { return c.IsGap() })
	if st.Outcome.Kind != state.Deployed || hasGap != strings.Contains(st.Outcome.Reason.Message, "there is no checkpoint") {
		s.Errorf("the outcome is %+v, and a gap: %t", st.Outcome, hasGap)
	}
}

// expectReplacedData checks that a restore has kept the newer data, and lists it or warns.
func (s *testSite) expectReplacedData() {
	s.Helper()
	op := s.lastOperation()
	listed := 0
	for _, c := range state.CopiesOf(s.View(), "shop") {
		if c.Kind == state.CopyReplaced && c.IsUsable() {
			listed++
		}
	}
	if listed != s.View().Volumes.Len() && cmp.Or(op.Warning, op.Error) == "" {
		s.Errorf("%d volumes have their replaced data listed, and there is no warning", listed)
	}
}

func TestBackupSelectsAServiceByItsKey(t *testing.T) {
	isolate(t, func(d *disk) {
		s := newTestSite(t, d, hostPolicy, appOnHost+"\n  db postgres:15 volume=rows")
		s.request(func(a *service, r feature.Request) (api.Result, error) {
			return a.startBackup(s.Context(), r, api.VolumeSelection{Volumes: []string{"shop/app"}})
		})
		all := volumes.AllOperations(s.View())
		if len(all) != 1 || len(all[0].Value.Parts) != 1 || all[0].Value.Parts[0].Service != "app" {
			t.Errorf("got %+v", all)
		}
	})
}
