package pullrequest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// slowCluster takes a second for each dry run. Each head changes the stack of its name.
type slowCluster struct {
	*movingBase
	wakeups  chan struct{}
	rendered string
	planned  []string    // the commits of the dry runs
	standing []plan.Step // are in every plan
}

func (c *slowCluster) Wakeups(string) <-chan struct{} { return c.wakeups }

func (*slowCluster) Changed(uint64) <-chan struct{} { return nil }

func (c *slowCluster) Merge(_ context.Context, _, _, head string, _ *manifest.Values) (*manifest.Bundle, []string, error) {
	c.rendered = head
	return &manifest.Bundle{}, []string{head}, nil
}

func (c *slowCluster) PlanBundle(context.Context, *manifest.Bundle) (api.Preview, error) {
	time.Sleep(time.Second)
	c.planned = append(c.planned, c.rendered)
	return api.Preview{Steps: c.standing}, nil
}

func (c *slowCluster) Propose(context.Context, state.Command) (state.Result, error) {
	return state.Result{}, nil
}

type silentForge struct{ forge.Client }

func (silentForge) Comments(context.Context, int) ([]forge.Comment, error) { return nil, nil }
func (silentForge) PutComment(context.Context, int, int64, string) error   { return nil }
func (silentForge) SetStatus(context.Context, forge.Status) error          { return nil }

type roundTest struct {
	*slowCluster
	t *testing.T
	r *reviewer
}

// newRoundTest returns a reviewer with the pull requests a, b and c, whose heads it knows.
func newRoundTest(t *testing.T) roundTest {
	c := &slowCluster{movingBase: &movingBase{log: statetest.New()}, wakeups: make(chan struct{}, 1)}
	if err := c.see("base"); err != nil {
		t.Fatal(err)
	}
	host := feature.Host{Planner: c, Secrets: sealedvalues.New(c, sealedvalues.Config{})}
	m := &manager{host: host, leader: c, repos: c, plans: &sharedPlans{}}
	rt := roundTest{c, t, &reviewer{manager: m, source: "apps", client: silentForge{}, interval: defaultInterval}}
	rt.r.pulls = map[int]*pull{}
	for _, head := range []string{"a", "b", "c"} {
		p := rt.open(head)
		p.Head = head
		p.Trusted = true
	}
	return rt
}

func (rt roundTest) open(head string) *pull {
	p := &pull{}
	p.Number = len(rt.r.pulls) + 1
	p.observe(forge.PullRequest{State: forge.Open, Head: head}, false)
	rt.r.pulls[p.Number] = p
	return p
}

func (rt roundTest) expectDryRuns(want string) {
	rt.t.Helper()
	rt.planned = nil
	if err := rt.r.reviewAll(rt.t.Context(), rt.View()); err != nil || fmt.Sprint(rt.planned) != want {
		rt.t.Fatalf("the dry runs are %v, want %s; error %v", rt.planned, want, err)
	}
}

func TestNewPullRequestInterruptsARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := newRoundTest(t)
		rt.wakeups <- struct{}{}
		rt.expectDryRuns("[a base]")
		if !rt.r.wait(t.Context(), rt.View(), false) {
			t.Error("the wakeup is lost")
		}
		rt.open("new")
		rt.expectDryRuns("[new b c]")
		time.Sleep(time.Hour)
		rt.expectDryRuns("[new base b c a]")
	})
}

func TestRoundIsNotResumedAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := newRoundTest(t)
		rt.wakeups <- struct{}{}
		rt.expectDryRuns("[a base]")
		<-rt.wakeups
		time.Sleep(2 * maxRoundAge)
		rt.expectDryRuns("[b base c]")
	})
}

func TestOutdatedPlanOfTheBaseBlamesNoPullRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := newRoundTest(t)
		rt.wakeups <- struct{}{}
		rt.expectDryRuns("[a base]")
		<-rt.wakeups
		rt.standing = []plan.Step{{Action: plan.ActBlock, Stack: "other"}}
		rt.expectDryRuns("[b base c]")
		if got := rt.r.pulls[2].Stacks; !slices.Equal(got, []string{"b"}) {
			t.Errorf("it affects %q", got)
		}
	})
}

func TestSuccessfulRolloutRenewsOnlyThePlansOfItsStack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := newRoundTest(t)
		end := func(kind state.OutcomeKind) {
			stack := state.Stack{Name: "b", Source: "apps", Outcome: state.Outcome{Kind: kind}}
			entry, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{{state.Set("b", stack)}}})
			if err == nil {
				_, err = rt.log.Apply(rt.View().Index+1, 1, entry)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		end("")
		rt.expectDryRuns("[a base b c]")
		end(state.Deployed)
		rt.expectDryRuns("[b base]")
		end(state.RolledBack)
		rt.expectDryRuns("[a base b c]")
	})
}
