// Package builder builds the images of accepted revisions with BuildKit.
//
// The leader keeps a record for each image that a stack needs (builds.Plan). A server that
// has buildkitd and buildctl claims a pending record, builds it and stores the digest. Other nodes
// copy the image when a task needs it.
//
// buildkitd runs only during a build, in its own network, PID and mount namespaces, with a separate
// cache for each stack. The agent fetches the base images and serves them to it as a registry
// mirror, so logins, mirrors, private CAs and imported images apply, and BuildKit sees no login.
//
// A release waits until all its build records have digests.
package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// installCheckInterval is how often a server checks a build that waits for BuildKit or for its next attempt.
	installCheckInterval = 2 * time.Second
	// maxStarts keeps a build that crashes its server from doing so forever.
	maxStarts = 3
)

// Images is the node's image store.
type Images interface {
	transfer.ImageShare
	Local(ctx context.Context, ref, platform string) (runtime.Image, error)
}

// Config holds what a node builds with.
type Config struct {
	Dir          string // for caches, logs and the files of the running build
	RunDir       string // the worker's run directory
	CgroupParent string
	Images       Images
	Network      worker.Network
}

type builder struct {
	feature.Host
	cfg  Config
	seen map[uint64]time.Time // when the run loop first saw each version of a waiting record
}

// New returns the feature that builds images.
func New(host feature.Host, cfg Config) feature.Feature {
	b := &builder{host, cfg, map[uint64]time.Time{}}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("build-queue", runQueue), control.OnNode("build", b.run)},
		Operations:  []feature.Operation{feature.On(api.RetryBuilds, retry)},
		Routes:      []api.Route{api.ListBuilds.Handle(b.list), api.BuildLog.HandleStream(b.streamLog)},
	}
}

// runQueue keeps the build records in line with the stacks.
func runQueue(ctx context.Context, leader control.Leader) error {
	var planned uint64
	return periodic.Follow(ctx, leader, func(view *state.View, _ uint64) error {
		switch err := control.ProposeAll(ctx, leader, "leader", builds.Plan(view, planned)); {
		case err == nil:
			planned = view.Index
		case !errors.Is(err, control.ErrConflict):
			return err
		}
		return nil
	})
}

// run builds one image at a time.
func (b *builder) run(ctx context.Context, _ control.State) error {
	if err := b.Worker.AwaitRunning(ctx); err != nil {
		return err
	}
	Cleanup(b.cfg)
	queue := periodic.Work{Name: "build", Log: b.State, WakesOn: func(view *state.View, seen uint64) bool {
		return builds.Builds.Changed(view, seen) || control.TablesChanged(view, seen, "nodes")
	}}
	return queue.Run(ctx, func(ctx context.Context, view *state.View) (recheck time.Duration, _ error) {
		b.removeUnusedFiles(view)
		waiting, err := b.work(ctx, view)
		if errors.Is(err, control.ErrConflict) {
			err = nil
		}
		if waiting {
			recheck = installCheckInterval
		}
		return recheck, err
	})
}

// work claims or declines one build, the oldest first, and a repeated one last. It reports whether any build waits
// for its next attempt, or for BuildKit to be installed here.
func (b *builder) work(ctx context.Context, view *state.View) (waiting bool, err error) {
	var next state.Entry[builds.Build]
	var name string
	seen := b.seen
	b.seen = map[uint64]time.Time{}
	for candidate, e := range builds.Builds.All(view) {
		build := &e.Value
		declined := slices.Contains(build.Declined, b.ID)
		wasInterrupted := build.Phase == builds.BuildRunning && build.Node == b.ID
		isOffered := build.Phase == builds.BuildPending && (declined || slices.Contains(build.Builders(view), b.ID))
		b.seen[e.Version] = cmp.Or(seen[e.Version], time.Now())
		attempts := cmp.Compare(build.Failures+build.Waits, next.Value.Failures+next.Value.Waits)
		switch _, c := build.Input(view); {
		case c == nil || (!wasInterrupted && !isOffered):
		case declined && !isInstalled(), isOffered && isPausing(build, b.seen[e.Version]):
			waiting = true
		case name == "" || cmp.Or(attempts, cmp.Compare(e.Version, next.Version)) < 0:
			name, next = candidate, e
		}
	}
	if name == "" {
		return waiting, nil
	}
	build := next.Value
	switch {
	case !isInstalled():
		build.Phase, build.Declined = builds.BuildPending, append(build.Declined, b.ID)
	case build.Starts >= maxStarts:
		build.Phase, build.Starts = builds.BuildFailed, 0
		build.Error = fmt.Sprintf("its server stopped during each of %d attempts; check the server's memory", maxStarts)
	default:
		build.Phase, build.Node, build.Starts, build.Declined = builds.BuildRunning, b.ID, build.Starts+1, nil
		if build.Digest == "" {
			_ = os.Remove(b.logFile(name)) // readers must not follow the log of an earlier attempt
		}
	}
	if err := b.put(ctx, name, next.Version, build); err != nil || build.Phase != builds.BuildRunning {
		return waiting, err
	}
	return false, b.buildAndRecord(ctx, view, name, build)
}

func isInstalled() bool {
	_, daemonErr := exec.LookPath("buildkitd")
	_, clientErr := exec.LookPath("buildctl")
	return daemonErr == nil && clientErr == nil
}

func (b *builder) put(ctx context.Context, name string, version uint64, build builds.Build) error {
	item := state.Item{builds.Builds.Put(name, version, build)}
	res, err := b.Propose(ctx, state.Command{Actor: "node/" + b.ID, Items: []state.Item{item}})
	if err == nil {
		control.Await(ctx, b, res.Index)
	}
	return err
}

// claimed returns a build's record and whether this node is still meant to run it.
func (b *builder) claimed(view *state.View, name string) (state.Entry[builds.Build], bool) {
	e, _ := builds.Builds.Get(view, name)
	return e, e.Value.Phase == builds.BuildRunning && e.Value.Node == b.ID
}

func (b *builder) buildAndRecord(ctx context.Context, view *state.View, name string, build builds.Build) error {
	buildCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		control.Until(buildCtx, b, func(view *state.View) bool {
			_, isClaimed := b.claimed(view, name)
			return !isClaimed
		})
	}()
	j := &job{builder: b, name: name, record: build}
	j.service, j.container = build.Input(view)
	digest, failure := j.build(buildCtx)
	e, ok := b.claimed(b.View(), name)
	if !ok || buildCtx.Err() != nil {
		b.Logger.Info("canceled a build", "stack", build.Stack, "service", build.Container)
		return nil
	}
	e.Value.Starts = 0
	if failure != nil {
		message := summarize(j.mask(failure.Error()))
		recordFailure(&e.Value, failure, message)
		b.Logger.Warn("build failed", "stack", build.Stack, "service", build.Container, "err", message)
	} else {
		e.Value.Phase, e.Value.Digest, e.Value.Bases = builds.BuildSucceeded, digest, j.record.Bases
		e.Value.ForgetFailures()
	}
	return b.put(ctx, name, e.Version, e.Value)
}

func (b *builder) stackDir(stack string) string { return filepath.Join(b.cfg.Dir, "stacks", stack) }

// logFile returns the path of a build's log. Names have the form STACK/ID.
func (b *builder) logFile(name string) string { return b.stackDir(name + ".log") }

// removeUnusedFiles deletes the caches of removed stacks and the logs of deleted records.
func (b *builder) removeUnusedFiles(view *state.View) {
	if view.Index == 0 {
		return
	}
	stacks, _ := os.ReadDir(b.stackDir(""))
	for _, stack := range stacks {
		if view.Stacks.Ref(stack.Name()) == nil {
			_ = os.RemoveAll(b.stackDir(stack.Name())) // tried again at the next change
		}
		files, _ := os.ReadDir(b.stackDir(stack.Name()))
		for _, f := range files {
			name, isLog := strings.CutSuffix(stack.Name()+"/"+f.Name(), ".log")
			if isLog && view.Records.Ref(builds.Builds.Key(name)) == nil {
				_ = os.Remove(b.logFile(name))
			}
		}
	}
}

func (c Config) workDir() string   { return filepath.Join(c.Dir, "work") }
func (c Config) socketDir() string { return filepath.Join(c.RunDir, "build") }

// secretDir is on the worker's tmpfs for secrets.
func (c Config) secretDir() string { return filepath.Join(c.RunDir, "secrets", ".build") }

// Cleanup removes the temporary files and cgroups of a build. No build may be running.
func Cleanup(c Config) {
	for _, dir := range []string{c.workDir(), c.socketDir(), c.secretDir()} {
		_ = os.RemoveAll(dir)
	}
	for _, hierarchy := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/*"} {
		for _, group := range []string{"buildkit/*", "buildkit"} {
			dirs, _ := filepath.Glob(filepath.Join(hierarchy, c.CgroupParent, group))
			for _, dir := range dirs {
				_ = os.Remove(dir) // fails for the control files
			}
		}
	}
}
