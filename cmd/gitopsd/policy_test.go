package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cmd/internal/sources"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// still is a machine on which nothing runs.
type still struct {
	runtime.Runtime
	worker.Network
}

func (still) Prepare(context.Context) (network.Neighbours, error)   { return network.Neighbours{}, nil }
func (still) SetPublished(context.Context, []network.Service) error { return nil }
func (still) SetPeers(context.Context, []network.Peer) error        { return nil }
func (still) SetNames(context.Context, network.Names) error         { return nil }
func (still) EnsureNetwork(context.Context, network.Network) error  { return nil }

type stillNetwork struct{ still }

func (stillNetwork) List(context.Context) (network.State, error) { return network.State{}, nil }
func (stillNetwork) Watch(ctx context.Context, _ func()) error   { <-ctx.Done(); return nil }

type stillRuntime struct{ still }

func (stillRuntime) List(context.Context) ([]runtime.Container, error) { return nil, nil }
func (stillRuntime) Watch(ctx context.Context, _ func(runtime.Event)) error {
	<-ctx.Done()
	return ctx.Err()
}

// agent is the daemon's decisions on real repositories, without containers: its worker is another node's.
func agent(t *testing.T, dir string, prepare ...func(*cluster.Node, *daemon)) (node *cluster.Node, stop func()) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	src, err := sources.Open(sources.Config{Dir: filepath.Join(dir, "git"), Log: slog.New(slog.DiscardHandler)})
	must(err)
	st, err := store.Open(store.Options{Dir: filepath.Join(dir, "log"), ID: "n1"})
	must(err)
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(dir, "blobs")})
	must(err)
	key, err := seal.LoadKey(filepath.Join(dir, "key"))
	must(err)
	engine, err := policy.New(t.Context(), policy.Options{})
	must(err)
	node = cluster.New(cluster.Config{
		ID: "n1", Record: state.Node{Name: "n1", Block: "10.1.0.0/20", Platform: "linux/amd64", CPU: 64e9, Memory: 64 << 30, SealKey: key.Public()},
		Store: st, Sources: src, Blobs: blobs, Key: key, Policy: engine, Now: time.Now,
	}, worker.Config{
		Node: "n2", Runtime: stillRuntime{}, Network: stillNetwork{}, DataRoot: filepath.Join(dir, "data"), RunDir: memoryDir(t), LogDir: filepath.Join(dir, "logs"),
	})
	for _, f := range prepare {
		f(node, &daemon{config: cluster.Config{Store: st}, sources: src, reviews: sources.NewReviews(src, st.View)})
	}
	ctx, cancel := context.WithCancel(context.Background())
	var g errgroup.Group
	g.Go(func() error { return node.Run(ctx) })
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := g.Wait(); err != nil {
			t.Errorf("run: %v", err)
		}
		blobs.Close()
		src.Close()
	}
	t.Cleanup(stop)
	return node, stop
}

// memoryDir is a directory on a tmpfs, where a worker need not mount one for secrets.
func memoryDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "gitopsd-test-")
	if err != nil {
		t.Skipf("no tmpfs for the worker's files: %v", err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Rules come from a repository of their own: a signed commit there judges what the applications' repository asks for, at once, and neither an unsigned nor a broken one
// changes that.
func TestPolicyFromGit(t *testing.T) {
	dir := t.TempDir()
	key := repo.NewSSHKey(t)
	rules := repo.New(t, filepath.Join(dir, "rules.git"))
	apps := repo.New(t, filepath.Join(dir, "apps.git"))
	apps.Commit("two stacks", repo.Files{
		"shop/compose.yaml":  "services:\n  web:\n    image: web:1\n    labels: {team: shop}\n",
		"proxy/compose.yaml": "services:\n  proxy:\n    image: proxy:1\n    volumes: [/var/run/docker.sock:/var/run/docker.sock]\n",
	})
	exempt := "exemptions:\n  - {rule: baseline/engine-sockets, stack: proxy, reason: it reads routes, until: 2090-01-31}\n"
	good := rules.Apply(repo.Change{Message: "let the proxy in", Files: repo.Files{"machines/exemptions.yaml": exempt}, Sign: key})

	node, stop := agent(t, filepath.Join(dir, "agent"))
	operate := func(op api.Operation) { operate(t, node, op) }
	source := func(name string) state.Source {
		e, _ := node.View().Sources.Get(name)
		return e.Value
	}
	stack := func(name string) state.Wanted {
		e, _ := node.View().Stacks.Get(name)
		return e.Value.Wanted
	}
	operate(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{
		Name: "rules", URL: rules.Dir(), Path: "machines", Verify: "ssh", Signers: key.AllowedSigner("owner@example.org"), Policy: true,
	}})
	until(t, node, "the policy is in force", func(*state.View) bool {
		return source("rules").Accepted.Commit == good && source("rules").PolicyHash != ""
	})
	operate(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "apps", URL: apps.Dir(), Yes: true}})
	until(t, node, "the exemption lets the proxy in", func(*state.View) bool {
		return stack("proxy").Decision == state.DecisionAccepted && stack("shop").Decision == state.DecisionAccepted
	})

	owner := "# METADATA\n# title: Every service has an owner\n# custom:\n#   way_out: Write a label owner.\npackage custom.owner\n\n" +
		"deny contains {\"service\": s.name, \"path\": sprintf(\"%s.labels\", [s.name]), \"message\": sprintf(\"%s has no owner.\", [s.name])} if {\n" +
		"\tsome s in input.stack.services\n\tnot s.containers[0].labels.owner\n}\n"
	second := rules.Apply(repo.Change{Message: "owners", Files: repo.Files{"machines/owner.rego": owner}, Sign: key})
	until(t, node, "the new rule judges what runs", func(*state.View) bool {
		w := stack("shop")
		return source("rules").Accepted.Commit == second && w.Decision == state.DecisionBlocked && w.Verdict.Policy == source("rules").PolicyHash &&
			strings.Contains(fmt.Sprint(w.Reasons), "shop/compose.yaml:4: error: web has no owner. Write a label owner. [custom/owner]")
	})
	if tasks := node.View().Tasks.Len(); tasks != 2 {
		t.Errorf("%d tasks are there, not the two that ran", tasks)
	}
	inForce := source("rules").PolicyHash

	rules.Apply(repo.Change{Message: "half a rule", Files: repo.Files{"machines/owner.rego": owner + "\ndeny contains"}, Sign: key})
	until(t, node, "the broken policy is refused in words", func(*state.View) bool {
		s := source("rules")
		return s.Trouble != nil && s.Trouble.ID == catalog.PolicyBroken && strings.Contains(s.Trouble.Message, "owner.rego:1") && s.Accepted.Commit == second
	})
	rules.Apply(repo.Change{Message: "nobody's", Delete: []string{"machines/owner.rego"}, Files: repo.Files{"machines/exemptions.yaml": exempt}})
	until(t, node, "the unsigned policy is refused", func(*state.View) bool {
		w := source("rules").Waiting
		return len(w) == 1 && w[0].ID == catalog.SourceUnsigned && source("rules").PolicyHash == inForce
	})

	// The repository is gone, and the agent starts again: the policy that was accepted last judges on.
	stop()
	rules.DeleteRef("refs/heads/main")
	third := apps.Commit("a third stack", repo.Files{"blog/compose.yaml": "services:\n  blog:\n    image: blog:1\n"})
	node, _ = agent(t, filepath.Join(dir, "agent"))
	until(t, node, "the new stack is judged by it", func(*state.View) bool {
		return source("apps").Accepted.Commit == third && strings.Contains(fmt.Sprint(stack("blog").Reasons), "custom/owner")
	})
}

// A source that can't be followed, as one that the log has from before a rule was made stricter, is told as failing, and the others are followed.
func TestSourceThatCantBeFollowed(t *testing.T) {
	dir := t.TempDir()
	apps := repo.New(t, filepath.Join(dir, "apps.git"))
	commit := apps.Commit("a stack", repo.Files{"shop/compose.yaml": "services:\n  web:\n    image: web:1\n"})
	src, err := sources.Open(sources.Config{Dir: filepath.Join(dir, "git"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	if err := src.Follow([]admission.Source{{Source: state.Source{Name: "bad", URL: "ext::sh"}}, {Source: state.Source{Name: "apps", URL: apps.Dir()}}}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	var mu sync.Mutex
	told := map[string]admission.Tip{}
	_ = src.Run(ctx, func(_ context.Context, tip admission.Tip) error {
		mu.Lock()
		defer mu.Unlock()
		if told[tip.Source] = tip; len(told) == 2 {
			cancel()
		}
		return nil
	})
	if err := told["bad"].Err; err == nil || !strings.Contains(err.Error(), "Use https://") {
		t.Errorf("the bad one: %v", err)
	}
	if got := told["apps"]; got.Err != nil || got.Revision.Commit != commit {
		t.Errorf("the good one: %+v", got)
	}
}

// A commit that a person had synced is taken back before the repository is looked at again: the tip is what it was at the last look, and yet it is news.
func TestSyncedAndTakenBack(t *testing.T) {
	dir := t.TempDir()
	apps := repo.New(t, filepath.Join(dir, "apps.git"))
	shop := func(image string) string {
		return apps.Commit(image, repo.Files{"shop/compose.yaml": "services:\n  web:\n    image: " + image + "\n"})
	}
	first := shop("web:1")
	forge := httptest.NewServer(apps.Handler(""))
	defer forge.Close()
	node, _ := agent(t, filepath.Join(dir, "agent"))
	source := func() state.Source {
		e, _ := node.View().Sources.Get("apps")
		return e.Value
	}
	operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "apps", URL: forge.URL + "/apps.git", Interval: manifest.Duration(3 * time.Second), Yes: true}})
	until(t, node, "the first commit is accepted", func(*state.View) bool { return source().Accepted.Commit == first })
	bad := shop("broken:2")
	operate(t, node, api.Operation{Kind: api.OpSync, Source: "apps"})
	if source().Accepted.Commit != bad {
		t.Errorf("after a sync the source is at %s", source().Accepted)
	}
	apps.Rewind(repo.Main, 1)
	until(t, node, "it is seen that the branch went back", func(*state.View) bool { return source().Seen.Commit == first && len(source().Waiting) == 1 })
}

// A source that can never work is refused when it is added, with the way out; one that is only out of reach is followed.
func TestSourceThatIsRefused(t *testing.T) {
	src, err := sources.Open(sources.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	for url, want := range map[string]string{"::bad::": "Use https://", "/nowhere": "Use the directory", "https://127.0.0.1:1/a.git": ""} {
		err := src.Check(admission.Source{Source: state.Source{Name: "shop", URL: url}})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", url, err, want)
		}
	}
}

// operate does one operation, once the node leads.
func operate(t *testing.T, node *cluster.Node, op api.Operation) {
	t.Helper()
	op.ID, op.Actor = fmt.Sprint(time.Now().UnixNano()), "test"
	var err error
	until(t, node, "the node leads", func(*state.View) bool {
		_, err = node.Operate(t.Context(), op)
		return api.KindOf(err) != api.NoQuorum
	})
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition that the log may bring.
func until(t *testing.T, node *cluster.Node, what string, ok func(*state.View) bool) {
	t.Helper()
	wait.For(t, time.Minute, func() error {
		v := node.View()
		if ok(v) {
			return nil
		}
		var out strings.Builder
		for name, s := range v.Sources.All() {
			fmt.Fprintf(&out, "\nsource %s: %+v %v", name, s.Value, s.Value.Trouble)
		}
		for _, st := range status.All(v) {
			fmt.Fprintf(&out, "\nstack %s: %s %v", st.Name, st.Sync, st.Reasons)
		}
		return fmt.Errorf("still waiting for: %s%s", what, out.String())
	})
}
