package decide_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/sites"
)

const (
	workingShop = "shop\n other other:1\n web on-80:1 route=80 order=start-first"
	callingShop = workingShop + " env.CALLS=shop/api"
)

func newCheckedShop(t *testing.T, stack string) *releaseWorld {
	r := newReleaseWorld(t, "")
	r.checker = &sites.Checker{}
	r.deploy(stack, "")
	return r
}

// expectNoRetry deploys a commit that must leave the change of web out, and say so.
func (r *releaseWorld) expectNoRetry(stack string) {
	r.t.Helper()
	before := r.view().Services.Ref("shop/web").Value.Gen
	plan := r.deploy(stack, "")
	r.expectText(plan, "leaves out the change of shop/web")
	if r.view().Services.Ref("shop/web").Value.Gen != before || strings.Contains(plan, "replace  shop/web") {
		r.t.Errorf("web was retried, or the plan said so:\n%s", plan)
	}
}

func TestFixInAnotherServiceRetriesTheChange(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	r.deploy(callingShop, "shop RolledBack")
	bumped := strings.Replace(callingShop, "other:1", "other:2", 1)
	r.expectNoRetry(bumped)
	r.expectText(r.deploy(bumped+"\n api on-80:1", ""), "retries the change that was rolled back")
	r.expectText(r.do("status", ""), "Synced, Healthy, Ready")
}

func TestFailedRetryStaysOutAndFailsNoOtherChange(t *testing.T) {
	r := newCheckedShop(t, workingShop+"\n worker worker:1 after=web")
	stack := callingShop + "\n worker worker:2 after=web"
	r.deploy(stack, "shop RolledBack")
	r.expectText(r.deploy(stack+"\n cache cache:1", ""), "retries the change")
	r.expectText(r.do("status", ""), "cache 1/1 Healthy")
	r.do("elect", "")
	r.expectNoRetry(stack + "\n cache cache:1 env.A=1")
	r.do("advance 1s", "")
	r.do("retry shop", "")
	r.expect("shop RolledBack")
}

func TestFailedImageIsNotRetried(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	stack := strings.Replace(callingShop, "on-80:1", "on-80:2", 1)
	r.deploy(stack, "shop RolledBack")
	r.expectNoRetry(stack + "\n api on-80:1")
}

func TestAbortedChangeIsNotRetried(t *testing.T) {
	const stack = "shop\n web web:1 replicas=2 canary=1,promote"
	r := newReleaseWorld(t, stack)
	r.deploy(stack+" env.A=1", "shop open")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.expectNoRetry(stack + " env.A=1\n api api:1")
}

func TestWorkerOnAServersImageDelaysNoRollback(t *testing.T) {
	r := newCheckedShop(t, workingShop+"\n worker on-ex80:1")
	r.deploy(workingShop+" env.ANSWER=500\n worker on-ex80:1 env.A=1", "shop RolledBack")
}

func TestStatusShowsTheAnswerOfAWithheldTask(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	r.deploy(strings.Replace(workingShop, "on-80:1", "on-80:2", 1)+" env.ANSWER=503", "shop open")
	r.expectText(r.do("status", ""), "task 1 gets no traffic yet: ")
	r.expectText(r.do("status", ""), "answers 503")
}

func TestReplicaCountRetriesOnlyWhenItRisesFromZero(t *testing.T) {
	const worker = "\n worker worker:1 "
	r := newCheckedShop(t, workingShop+worker+"replicas=1")
	r.deploy(callingShop+worker+"replicas=1", "shop RolledBack")
	for _, count := range []string{"replicas=2", "autoscale=1..3", "autoscale=2..5", "replicas=0"} {
		r.expectNoRetry(callingShop + worker + count)
	}
	r.expectText(r.deploy(callingShop+worker+"replicas=1", ""), "retries the change that was rolled back")
}
