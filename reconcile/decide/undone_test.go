package decide_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/sites"
)

const (
	workingShop = "shop\n other other:1\n web on-80:1 route=80 order=start-first"
	callingShop = workingShop + " env.CALLS=shop/api"
)

func newCheckedShop(t *testing.T, stack string) *world.Shop {
	r := world.NewShop(t, "")
	r.Checker = &sites.Checker{}
	r.Deploy(stack, "")
	return r
}

// expectNoRetry deploys a commit that must leave the change of web out, and say so.
func expectNoRetry(r *world.Shop, stack string) {
	r.T.Helper()
	before := r.View().Services.Ref("shop/web").Value.Gen
	plan := r.Deploy(stack, "")
	r.ExpectText(plan, "leaves out the change of shop/web")
	if r.View().Services.Ref("shop/web").Value.Gen != before || strings.Contains(plan, "replace  shop/web") {
		r.T.Errorf("web was retried, or the plan said so:\n%s", plan)
	}
}

func TestFixInAnotherServiceRetriesTheChange(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	r.Deploy(callingShop, "shop RolledBack")
	bumped := strings.Replace(callingShop, "other:1", "other:2", 1)
	expectNoRetry(r, bumped)
	r.ExpectText(r.Deploy(bumped+"\n api on-80:1", ""), "retries the change that was rolled back")
	r.ExpectText(r.Do("status", ""), "Synced, Healthy, Ready")
}

func TestFailedRetryStaysOutAndFailsNoOtherChange(t *testing.T) {
	r := newCheckedShop(t, workingShop+"\n worker worker:1 after=web")
	stack := callingShop + "\n worker worker:2 after=web"
	r.Deploy(stack, "shop RolledBack")
	r.ExpectText(r.Deploy(stack+"\n cache cache:1", ""), "retries the change")
	r.ExpectText(r.Do("status", ""), "cache 1/1 Healthy")
	r.Do("elect", "")
	expectNoRetry(r, stack+"\n cache cache:1 env.A=1")
	r.Do("advance 1s", "")
	r.Do("retry shop", "")
	r.Expect("shop RolledBack")
}

func TestFailedImageIsNotRetried(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	stack := strings.Replace(callingShop, "on-80:1", "on-80:2", 1)
	r.Deploy(stack, "shop RolledBack")
	expectNoRetry(r, stack+"\n api on-80:1")
}

func TestAbortedChangeIsNotRetried(t *testing.T) {
	const stack = "shop\n web web:1 replicas=2 canary=1,promote"
	r := world.NewShop(t, stack)
	r.Deploy(stack+" env.A=1", "shop open")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	expectNoRetry(r, stack+" env.A=1\n api api:1")
}

func TestWorkerOnAServersImageDelaysNoRollback(t *testing.T) {
	r := newCheckedShop(t, workingShop+"\n worker on-ex80:1")
	r.Deploy(workingShop+" env.ANSWER=500\n worker on-ex80:1 env.A=1", "shop RolledBack")
}

func TestStatusShowsTheAnswerOfAWithheldTask(t *testing.T) {
	r := newCheckedShop(t, workingShop)
	r.Deploy(strings.Replace(workingShop, "on-80:1", "on-80:2", 1)+" env.ANSWER=503", "shop open")
	r.ExpectText(r.Do("status", ""), "task 1 gets no traffic yet: ")
	r.ExpectText(r.Do("status", ""), "answers 503")
}

func TestReplicaCountRetriesOnlyWhenItRisesFromZero(t *testing.T) {
	const worker = "\n worker worker:1 "
	r := newCheckedShop(t, workingShop+worker+"replicas=1")
	r.Deploy(callingShop+worker+"replicas=1", "shop RolledBack")
	for _, count := range []string{"replicas=2", "autoscale=1..3", "autoscale=2..5", "replicas=0"} {
		expectNoRetry(r, callingShop+worker+count)
	}
	r.ExpectText(r.Deploy(callingShop+worker+"replicas=1", ""), "retries the change that was rolled back")
}
