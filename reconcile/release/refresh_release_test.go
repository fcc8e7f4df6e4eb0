package release_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

const movingShop = "shop\n  web ends:main replicas=2 order=start-first\n  worker ends:main"

// readGitAgain accepts the last commit once more, as a new leader does, and fails if that deploys anything.
func readGitAgain(r *world.Shop) {
	r.T.Helper()
	before := r.Stack()
	out := r.Do("again", "")
	if after := r.Stack(); *after.Applied != *before.Applied || !after.Outcome.Started.Equal(before.Outcome.Started) {
		r.T.Fatalf("reading Git again has begun a deployment:\n%s", out)
	}
}

func TestRefreshIsAReleaseThatLaterCommitsKeep(t *testing.T) {
	r := world.NewShop(t, movingShop)
	r.Refresh("", "v2")
	r.Expect("")
	if got := r.Stack().Outcome.Trigger.Digests; got != "ends:main@sha256:v2" {
		t.Errorf("the history has the digests %q", got)
	}
	readGitAgain(r)
	r.ExpectText(r.Do("status", ""), "Synced")
	r.Do("tag ends:main v3", "")
	if plan := r.Deploy(movingShop+" env.A=1", ""); strings.Contains(plan, "shop/web") || strings.Contains(plan, "sha256") {
		t.Errorf("the plan shows more than the commit:\n%s", plan)
	}
	r.ExpectDigests("web", "v2 v2")
	r.ExpectDigests("worker", "v2")
	r.Deploy(movingShop, "")
	r.ExpectDigests("worker", "v2")
}

func TestFailedRefreshIsRolledBackAndStaysOut(t *testing.T) {
	for name, stack := range map[string]string{
		"one service":     movingShop,
		"rollback: stack": strings.Replace(movingShop, "shop", "shop rollback=stack", 1),
		"pull always":     strings.Replace(movingShop, "replicas=2", "replicas=2 pull=always", 1),
	} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, stack)
			r.Refresh("web", "crashes-web")
			r.Expect("shop RolledBack")
			readGitAgain(r)
			r.LoseNodeOf("web")
			r.Expect("shop RolledBack")
			r.ExpectDigests("web", "old old")
			r.ExpectText(r.Refresh("web", "crashes-web"), "which was rolled back")
			r.ExpectText(r.Do("retry shop", ""), "this repeats ends:main@sha256:crashes-web")
			r.Expect("shop RolledBack")

			r.Deploy(stack+" env.A=1", "")
			r.ExpectDigests("web", "old old")
			r.ExpectText(r.RefreshWith(images.Request{IsRestart: true}, "web", "crashes-web"), "which was rolled back")
			r.Expect("")
			r.ExpectText(r.Do("retry shop", ""), "may now deploy")
			r.ExpectText(r.Refresh("web", "crashes-web"), "changes from")
			r.Expect("shop RolledBack")
			r.Refresh("web", "v3")
			r.Expect("")
			r.ExpectDigests("web", "v3 v3")
		})
	}
}

func TestFailedRefreshOnDataStalls(t *testing.T) {
	r := world.NewShop(t, "shop\n  web ends:main volume=data")
	r.Refresh("", "crashes-web")
	r.Expect("shop Stalled")
	r.ExpectText(r.Do("status", ""), "may have migrated its data")
	if status, _ := status.OfStack(r.View(), "shop"); len(status.Updates) != 1 || status.Updates[0].ToDigest != "sha256:crashes-web" {
		t.Errorf("the status has the updates %+v", status.Updates)
	}
	r.Deploy("shop\n  web ends:main volume=data\n  other other:1", "shop Stalled")
	r.ExpectDigests("web", "crashes-web")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	r.ExpectDigests("web", "old")
}

func TestRollbackUndoesARefresh(t *testing.T) {
	r := world.NewShop(t, movingShop)
	r.Deploy(movingShop+" env.A=1", "")
	for _, digest := range []string{"v2", "v3"} {
		r.Refresh("", digest)
		r.Expect("")
	}
	r.RollBack("")
	r.Expect("")
	r.ExpectDigests("web", "v2 v2")
	r.ExpectDigests("worker", "v2")
	readGitAgain(r)
	r.ExpectText(r.Refresh("", "v3"), "which was rolled back")

	t.Log("a pinned stack can be refreshed, and that can be undone too")
	r.Refresh("", "v4")
	r.Expect("")
	r.ExpectDigests("web", "v4 v4")
	r.RollBack("")
	r.Expect("")
	r.ExpectDigests("web", "v2 v2")

	r.Do("unpin shop", "")
	readGitAgain(r)
	r.Expect("")
	r.ExpectDigests("web", "v2 v2")
	r.ExpectText(r.Do("status", ""), "Synced")
	r.Refresh("", "v3")
	r.Expect("")
	r.ExpectDigests("web", "v3 v3")
	r.RollBack("c1")
	r.Expect("")
	r.ExpectDigests("web", "old old")
}

func TestRetryOfAPinnedStackRepeatsItsDigest(t *testing.T) {
	r := world.NewShop(t, movingShop)
	r.Refresh("", "v2")
	r.Expect("")
	r.RollBack("")
	r.Expect("")
	r.ExpectText(r.Do("retry shop", ""), "this repeats ends:main@sha256:v2")
	r.Do("again", "")
	r.Expect("")
	r.ExpectDigests("web", "v2 v2")
}

func TestRefreshNeedsNoApprovalAndAWaitingCommitInheritsIt(t *testing.T) {
	const gated = "shop approval\n  web ends:main"
	for digest, c := range map[string]struct{ failures, want string }{"v2": {"", "v2"}, "crashes-web": {"shop RolledBack", "old"}} {
		t.Run(digest, func(t *testing.T) {
			r := world.NewShop(t, "shop\n  web ends:main")
			r.Deploy(gated, "")
			r.Do("suspend shop", "")
			r.Refresh("", "v1")
			r.Expect("")
			r.ExpectDigests("web", "v1")
			r.Do("resume shop", "")
			r.Deploy(gated+" env.A=1", "")
			r.Refresh("", digest)
			r.Expect(c.failures)
			if spec := r.View().ServiceSpec(r.TasksOf("web")[0].Spec); spec.Main().Env["A"] != "" {
				t.Fatal("the refresh has deployed the waiting commit")
			}
			r.Do("approve-stack shop", "")
			if digest == "v2" {
				r.Do("again", "")
			}
			r.Expect("")
			r.ExpectDigests("web", strings.Replace(c.want, "old", "v1", 1))
			if spec := r.View().ServiceSpec(r.TasksOf("web")[0].Spec); spec.Main().Env["A"] != "1" {
				t.Errorf("the approved commit is not deployed:\n%s", r.Do("status", ""))
			}
			readGitAgain(r)
		})
	}
}

func TestReturnToATagNamesItsEarlierDigest(t *testing.T) {
	for name, earlier := range map[string]string{"first digest": "old", "refreshed": "v2"} {
		t.Run(name, func(t *testing.T) {
			const stack = "shop\n  web ends:main"
			r := world.NewShop(t, stack)
			if earlier != "old" {
				r.Refresh("", earlier)
				r.Expect("")
			}
			r.Deploy("shop\n  web ends:2", "")
			if note := r.Stack().Outcome.Reason; note.ID != "" {
				t.Errorf("a new tag has the note %v", note)
			}
			r.Do("tag ends:main v3", "")
			r.ExpectText(r.Deploy(stack, ""), "returns to the earlier ends:main@sha256:")
			r.ExpectDigests("web", earlier)
			if note := r.Stack().Outcome.Reason; note.ID != catalog.ImageEarlierDigest {
				t.Errorf("the outcome has the note %v", note)
			}
			readGitAgain(r)
			r.Refresh("", "v3")
			r.Expect("")
			r.ExpectDigests("web", "v3")
		})
	}
}

func TestRefreshDeploysARebuiltTag(t *testing.T) {
	r := world.NewShop(t, "shop\n  web ends:1")
	r.Crashes = "shop/web"
	r.Do("commit c2", "shop\n  web ends:main")
	r.Do("settle for=1s", "")
	r.Crashes = ""
	r.Expect("shop RolledBack")
	r.ExpectText(r.Refresh("", "ends:main"), "which was rolled back")
	r.Expect("shop RolledBack")
	r.ExpectText(r.Refresh("", "rebuilt"), "tries its rolled-back change again")
	r.Expect("")
	r.ExpectDigests("web", "rebuilt")
	readGitAgain(r)
}

func TestWritingDownTheRunningDigestStartsNothing(t *testing.T) {
	const stack = "shop pre=prepare post=smoke\n prepare done:1 job\n smoke done:1 job\n seed done:main job\n" +
		" web ends:main replicas=3 canary=1,promote after=seed:completed"
	for name, digest := range map[string]string{"first digest": "ends:main", "refreshed": "v2"} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, stack)
			r.Refresh("", digest)
			r.Expect("")
			before := r.TaskIDs()
			written := strings.NewReplacer("ends:main", "ends:main@sha256:"+digest, "done:main", "done:main@sha256:done:main").Replace(stack)
			if plan := r.Deploy(written, ""); strings.Contains(plan, "replace") {
				t.Errorf("the plan replaces tasks:\n%s", plan)
			}
			r.ExpectText(r.Refresh("", "v3"), "up to date")
			r.Expect("")
			if after := r.TaskIDs(); after != before {
				t.Errorf("the tasks have changed from %s to %s", before, after)
			}
			r.Deploy(strings.Replace(written, "ends:main@sha256:"+digest, "ends:main@sha256:other", 1), "shop open")
		})
	}
}

func TestRefreshRunsNoOtherJob(t *testing.T) {
	const stack = "shop post=smoke\n smoke done:main job\n import done:main job\n web ends:main"
	r := world.NewShop(t, stack)
	r.Do("tag done:main v2", "")
	r.Refresh("", "v2")
	r.Expect("")
	r.ExpectDigests("smoke", "old")
	r.ExpectDigests("import", "old")
	r.Do("run shop/import", "")
	r.Expect("")
	r.ExpectDigests("import", "old v2")
}

func TestCommitAfterAFailedRefreshRunsNoHookWithItsDigest(t *testing.T) {
	const stack = "shop pre=migrate\n migrate ends:main job\n web ends:main"
	r := newMigratedShop(t, stack)
	r.Refresh("", "crashes-web")
	r.Expect("shop open")
	endRun(r, "migrate", "complete")
	r.Expect("shop RolledBack")
	r.Deploy(stack+" env.A=1", "shop open")
	r.ExpectDigests("migrate", "old crashes-web old")
	endRun(r, "migrate", "complete")
	r.Expect("")
	r.ExpectDigests("web", "old")
}

func TestPullPolicyDoesNotResolveToARolledBackDigest(t *testing.T) {
	const stack = "shop\n  web ends:main pull=always order=start-first"
	r := world.NewShop(t, stack)
	r.Refresh("", "crashes-web")
	r.Expect("shop RolledBack")
	r.Deploy(stack+" env.A=1", "")
	r.ExpectDigests("web", "old")
	r.Do("tag ends:main fixed", "")
	r.Deploy(stack+" env.A=2", "")
	r.ExpectDigests("web", "fixed")
}

func TestAReleaseNamesOneRefreshOfACommit(t *testing.T) {
	r := world.NewShop(t, movingShop)
	names := map[string]string{}
	applied := map[string]state.Applied{"old": *r.Stack().Applied}
	for _, digest := range []string{"v2", "v3"} {
		r.Refresh("", digest)
		r.Expect("")
		applied[digest] = *r.Stack().Applied
	}
	for digest, to := range applied {
		names[digest] = deployment.RevisionName(new(r.Stack()), to)[:8]
	}
	for _, digest := range []string{"old", "v3", "v2"} {
		r.RollBack(names[digest])
		r.Expect("")
		r.ExpectDigests("worker", digest)
	}
}

func TestRepeatedRollbackTriesAgain(t *testing.T) {
	r := world.NewShop(t, "shop\n  web ends:1")
	r.Deploy("shop\n  web ends:2", "")
	r.Crashes = "shop/web"
	r.RollBack("")
	r.Do("settle for=1s", "")
	r.Crashes = ""
	r.Expect("shop RolledBack")
	r.RollBack("c1")
	r.Expect("")
	r.ExpectDigests("web", "old")
	if image := r.Image(r.TasksOf("web")[0].Spec); image != "ends:1" {
		t.Errorf("web runs %s", image)
	}
}

func TestUpgradeCancelsAWaitingRefresh(t *testing.T) {
	for name, store := range map[string]func(state.Stack) state.Change{
		"for jobs": func(s state.Stack) state.Change {
			s.Refreshes = []state.Refresh{{Service: "web", Container: "web", Image: "ends:main", Digest: "sha256:v2"}}
			deployment.Begin(&s, *s.Applied, deployment.NewTrigger(state.TriggerImage, []string{"ends:main"}), s.Outcome.Ended)
			return state.Set("shop", s)
		},
		"for a snapshot": func(state.Stack) state.Change {
			return state.PendingImages.Set("shop/web/web", state.Image{Ref: "ends:main", Digest: "sha256:v2"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMigratedShop(t, migratingShop)
			lastTask := r.LastGen("web")
			r.Put(store(r.View().Stacks.Ref("shop").Value))
			r.Expect("")
			var events []string
			for _, e := range r.View().Events.All() {
				if e.Value.Reason.ID == catalog.RefreshCanceled {
					events = append(events, e.Value.Reason.Message)
				}
			}
			if len(events) != 1 || r.LastGen("web") != lastTask {
				t.Fatalf("got the events %q and %d new tasks, want one event and no task", events, r.LastGen("web")-lastTask)
			}
			r.ExpectText(events[0], "gitopsctl refresh shop")
			r.ExpectDigests("web", "old old")
			r.Refresh("", "v2")
			r.Expect("shop open")
			endRun(r, "migrate", "complete")
			r.Expect("")
			r.ExpectDigests("web", "v2 v2")
		})
	}
}

// Before log format 13, a refresh overwrote the digests of the applied release.
func TestOlderRefreshHasNoRollbackTarget(t *testing.T) {
	r := world.NewShop(t, movingShop)
	s := r.View().Stacks.Ref("shop").Value
	deployment.Begin(&s, *s.Applied, deployment.NewTrigger(state.TriggerImage, []string{"ends:main"}), r.Now)
	r.Put(state.Set("shop", s))
	r.Expect("")
	if r.RollBack("") {
		t.Error("a rollback has a target although the earlier digest is unknown")
	}
}
