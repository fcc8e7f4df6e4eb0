package sources

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// BenchmarkAdmission measures the time from the sync of a commit that changes one stack until its
// release is in the Raft log. It uses real Git, Compose, policy and storage, and alternates between
// a repository of 10 stacks and one of 1,000.
func BenchmarkAdmission(b *testing.B) {
	small, large := newFleet(b, 10, fleetStack), newFleet(b, 1000, fleetStack)
	for version := 1; b.Loop(); version++ {
		few, many := small.change(b, version), large.change(b, version)
		fmt.Printf("\nfigure admission: %g\npeer admission: %g\n", many.Seconds()*1000, few.Seconds()*1000)
	}
}

// BenchmarkWidePlan measures the plan of a pushed commit that changes 100 of 1,000 stacks on one shared network. It
// renames 25 of them and a service in 25 more, and gives the others a new image.
func BenchmarkWidePlan(b *testing.B) {
	f := newFleet(b, 1000, networkedStack)
	for version := 1; b.Loop(); version++ {
		files := repo.Files{}
		for i := range 1000 {
			text := networkedStack(i, 0)[fmt.Sprintf("stack%d/compose.yaml", i)]
			switch dir := fmt.Sprint("stack", i); {
			case i >= 100:
				files[dir+"/compose.yaml"] = text
			case i%4 == 0:
				files[fmt.Sprintf("renamed%d-%d/compose.yaml", i, version)] = text
			case i%4 == 1:
				oldName, newName := fmt.Sprintf("  s%d-0:", i), fmt.Sprintf("  r%d-%d:", i, version)
				files[dir+"/compose.yaml"] = strings.Replace(text, oldName, newName, 1)
			default:
				maps.Copy(files, networkedStack(i, version))
			}
		}
		f.repo.Apply(repo.Change{Replace: true, Files: files})
		began := time.Now()
		plan, err := f.node.Host().Planner.PlanRevision(b.Context(), "fleet", repo.Main)
		took := time.Since(began)
		if err != nil || plan.Denied() || plan.Summary.Remove != 25*6+25 {
			b.Fatalf("the plan has %+v: %v", plan.Summary, err)
		}
		fmt.Printf("\nfigure wide-plan: %g\n", took.Seconds())
	}
}

// networkedStack is a stack whose services each call one of the next stack.
func networkedStack(i, version int) repo.Files {
	text := "networks: {default: {external: true, name: shared}}\nservices:\n"
	for s := range 5 {
		text += fmt.Sprintf("  s%d-%d: {image: 'app:%d', pull_policy: never, environment: {PEER: 's%d-%d:80'}, scale: 0}\n",
			i, s, version, i+1, s)
	}
	return repo.Files{fmt.Sprintf("stack%d/compose.yaml", i): text}
}

type fleet struct {
	node *cluster.Node
	repo *repo.Repo
}

func fleetStack(i, version int) repo.Files {
	text := "services:\n"
	for s := range 5 {
		text += fmt.Sprintf("  s%d: {image: 'app:%d', environment: {STACK: '%d'}, deploy: {replicas: 0}}\n", s, version, i)
	}
	return repo.Files{fmt.Sprintf("stack%d/compose.yaml", i): text}
}

// blockedNetwork keeps the worker from starting.
type blockedNetwork struct{ worker.Network }

func (blockedNetwork) Prepare(ctx context.Context) (network.Neighbours, error) {
	<-ctx.Done()
	return network.Neighbours{}, ctx.Err()
}

func newFleet(b *testing.B, stacks int, filesOf func(i, version int) repo.Files) *fleet {
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	f, files := &fleet{repo: repo.New(b, b.TempDir())}, repo.Files{}
	for i := range stacks {
		maps.Copy(files, filesOf(i, 0))
	}
	f.repo.Commit("first", files)
	src, err := Open(Config{Dir: b.TempDir(), Log: slog.New(slog.DiscardHandler)})
	check(err)
	log, err := store.Open(store.Options{Dir: b.TempDir(), ID: "n1"})
	check(err)
	blobs, err := blob.Open(blob.Options{Dir: b.TempDir()})
	check(err)
	key, err := seal.NewKey()
	check(err)
	engine, err := policy.New(b.Context(), policy.Options{})
	check(err)
	runDir, err := os.MkdirTemp("/dev/shm", "gitopsd-bench-")
	check(err)
	f.node = cluster.New(cluster.Config{
		ID: "n1", Record: state.Node{Name: "n1", Block: "10.1.0.0/20", SealKey: key.Public()},
		Store: log, Sources: unwatched{src}, Blobs: blobs, Key: key, Policy: engine, Now: time.Now,
	}, worker.Config{Node: "n1", Network: blockedNetwork{}, RunDir: runDir, DataRoot: b.TempDir(), LogDir: b.TempDir()})
	done := make(chan error, 1)
	go func() { done <- f.node.Run(b.Context()) }()
	b.Cleanup(func() { check(errors.Join(<-done, blobs.Close(), os.RemoveAll(runDir))) })
	source := &api.SourceSpec{Name: "fleet", URL: f.repo.Dir(), Yes: true}
	f.operate(b, api.Operation{Kind: api.OpSourceAdd, SourceSpec: source})
	f.operate(b, api.Operation{Kind: api.OpSync})
	for i := range stacks {
		f.awaitDeployed(fmt.Sprint("stack", i))
	}
	return f
}

// unwatched does not poll, so that all the work happens within the timed sync.
type unwatched struct{ *Sources }

func (unwatched) Run(context.Context, func(context.Context, admission.Tip) error) error { return nil }

func (f *fleet) operate(b *testing.B, op api.Operation) {
	op.ID = api.NewRequestID()
	if _, err := f.node.Operate(b.Context(), op); err != nil {
		b.Fatal(err)
	}
}

func (f *fleet) awaitDeployed(stack string) {
	for v := f.node.View(); v.Stacks.Ref(stack).Value.Outcome.Kind != state.Deployed; v = f.node.View() {
		<-f.node.Changed(v.Index)
	}
}

func (f *fleet) change(b *testing.B, version int) time.Duration {
	commit := f.repo.Apply(repo.Change{Files: fleetStack(5, version)})
	began := time.Now()
	f.operate(b, api.Operation{Kind: api.OpSync})
	took := time.Since(began)
	if got := f.node.View().Stacks.Ref("stack5").Value.Applied.Revision; got.Commit != commit {
		b.Fatalf("stack5 is at %s, want %s", got, commit)
	}
	f.awaitDeployed("stack5")
	return took
}
