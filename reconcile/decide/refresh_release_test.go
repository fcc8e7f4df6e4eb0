package decide_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

const movingShop = "shop\n  web ends:main replicas=2 order=start-first\n  worker ends:main"

func (r *releaseWorld) stack() state.Stack { return r.view().Stacks.Ref("shop").Value }

// rollBack does what `gitopsctl rollback` does, and reports whether there was a deployment to return to.
func (r *releaseWorld) rollBack(commit string) bool {
	r.do("advance 1s", "")
	e, _ := r.view().Stacks.Get("shop")
	o, found := operate.RollbackTarget(r.view(), e.Value, commit)
	if found {
		item := operate.RollBackStack(r.view(), &e.Value, state.Applied{Revision: o.Revision, Release: o.Release}, "by ann", r.now)
		r.put(append(item, state.Put("shop", e.Version, e.Value))...)
	}
	return found
}

// readGitAgain accepts the last commit once more, as a new leader does, and fails if that deploys anything.
func (r *releaseWorld) readGitAgain() {
	r.t.Helper()
	before := r.stack()
	out := r.do("again", "")
	if after := r.stack(); *after.Applied != *before.Applied || !after.Outcome.Started.Equal(before.Outcome.Started) {
		r.t.Fatalf("reading Git again has begun a deployment:\n%s", out)
	}
}

func (r *releaseWorld) taskIDs() string {
	var ids []string
	for id := range r.view().Tasks.All() {
		ids = append(ids, id)
	}
	return strings.Join(ids, " ")
}

func (r *releaseWorld) loseNodeOf(service string) {
	tasks := r.tasksOf(service)
	r.do("seen "+tasks[len(tasks)-1].Node+"=gone", "")
}

func TestRefreshIsAReleaseThatLaterCommitsKeep(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	r.refresh("", "v2")
	r.expect("")
	if got := r.stack().Outcome.Trigger.Digests; got != "ends:main@sha256:v2" {
		t.Errorf("the history has the digests %q", got)
	}
	r.readGitAgain()
	r.expectText(r.do("status", ""), "Synced")
	r.do("tag ends:main v3", "")
	if plan := r.deploy(movingShop+" env.A=1", ""); strings.Contains(plan, "shop/web") || strings.Contains(plan, "sha256") {
		t.Errorf("the plan shows more than the commit:\n%s", plan)
	}
	r.expectDigests("web", "v2 v2")
	r.expectDigests("worker", "v2")
	r.deploy(movingShop, "")
	r.expectDigests("worker", "v2")
}

func TestFailedRefreshIsRolledBackAndStaysOut(t *testing.T) {
	for name, stack := range map[string]string{
		"one service":     movingShop,
		"rollback: stack": strings.Replace(movingShop, "shop", "shop rollback=stack", 1),
		"pull always":     strings.Replace(movingShop, "replicas=2", "replicas=2 pull=always", 1),
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, stack)
			r.refresh("web", "crashes-web")
			r.expect("shop RolledBack")
			r.readGitAgain()
			r.loseNodeOf("web")
			r.expect("shop RolledBack")
			r.expectDigests("web", "old old")
			r.expectText(r.refresh("web", "crashes-web"), "which was rolled back")
			r.expectText(r.do("retry shop", ""), "this repeats ends:main@sha256:crashes-web")
			r.expect("shop RolledBack")

			r.deploy(stack+" env.A=1", "")
			r.expectDigests("web", "old old")
			r.expectText(r.refreshWith(images.Request{IsRestart: true}, "web", "crashes-web"), "which was rolled back")
			r.expect("")
			r.expectText(r.do("retry shop", ""), "may now deploy")
			r.expectText(r.refresh("web", "crashes-web"), "changes from")
			r.expect("shop RolledBack")
			r.refresh("web", "v3")
			r.expect("")
			r.expectDigests("web", "v3 v3")
		})
	}
}

func TestFailedRefreshOnDataStalls(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web ends:main volume=data")
	r.refresh("", "crashes-web")
	r.expect("shop Stalled")
	r.expectText(r.do("status", ""), "may have migrated its data")
	if status, _ := status.OfStack(r.view(), "shop"); len(status.Updates) != 1 || status.Updates[0].ToDigest != "sha256:crashes-web" {
		t.Errorf("the status has the updates %+v", status.Updates)
	}
	r.deploy("shop\n  web ends:main volume=data\n  other other:1", "shop Stalled")
	r.expectDigests("web", "crashes-web")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.expectDigests("web", "old")
}

func TestRollbackUndoesARefresh(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	r.deploy(movingShop+" env.A=1", "")
	for _, digest := range []string{"v2", "v3"} {
		r.refresh("", digest)
		r.expect("")
	}
	r.rollBack("")
	r.expect("")
	r.expectDigests("web", "v2 v2")
	r.expectDigests("worker", "v2")
	r.readGitAgain()
	r.expectText(r.refresh("", "v3"), "which was rolled back")

	t.Log("a pinned stack can be refreshed, and that can be undone too")
	r.refresh("", "v4")
	r.expect("")
	r.expectDigests("web", "v4 v4")
	r.rollBack("")
	r.expect("")
	r.expectDigests("web", "v2 v2")

	r.do("unpin shop", "")
	r.readGitAgain()
	r.expect("")
	r.expectDigests("web", "v2 v2")
	r.expectText(r.do("status", ""), "Synced")
	r.refresh("", "v3")
	r.expect("")
	r.expectDigests("web", "v3 v3")
	r.rollBack("c1")
	r.expect("")
	r.expectDigests("web", "old old")
}

func TestRetryOfAPinnedStackRepeatsItsDigest(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	r.refresh("", "v2")
	r.expect("")
	r.rollBack("")
	r.expect("")
	r.expectText(r.do("retry shop", ""), "this repeats ends:main@sha256:v2")
	r.do("again", "")
	r.expect("")
	r.expectDigests("web", "v2 v2")
}

func TestRefreshNeedsNoApprovalAndAWaitingCommitInheritsIt(t *testing.T) {
	const gated = "shop approval\n  web ends:main"
	for digest, c := range map[string]struct{ failures, want string }{"v2": {"", "v2"}, "crashes-web": {"shop RolledBack", "old"}} {
		t.Run(digest, func(t *testing.T) {
			r := newReleaseWorld(t, "shop\n  web ends:main")
			r.deploy(gated, "")
			r.do("suspend shop", "")
			r.refresh("", "v1")
			r.expect("")
			r.expectDigests("web", "v1")
			r.do("resume shop", "")
			r.deploy(gated+" env.A=1", "")
			r.refresh("", digest)
			r.expect(c.failures)
			if spec := r.view().ServiceSpec(r.tasksOf("web")[0].Spec); spec.Main().Env["A"] != "" {
				t.Fatal("the refresh has deployed the waiting commit")
			}
			r.do("approve-stack shop", "")
			if digest == "v2" {
				r.do("again", "")
			}
			r.expect("")
			r.expectDigests("web", strings.Replace(c.want, "old", "v1", 1))
			if spec := r.view().ServiceSpec(r.tasksOf("web")[0].Spec); spec.Main().Env["A"] != "1" {
				t.Errorf("the approved commit is not deployed:\n%s", r.do("status", ""))
			}
			r.readGitAgain()
		})
	}
}

func TestReturnToATagNamesItsEarlierDigest(t *testing.T) {
	for name, earlier := range map[string]string{"first digest": "old", "refreshed": "v2"} {
		t.Run(name, func(t *testing.T) {
			const stack = "shop\n  web ends:main"
			r := newReleaseWorld(t, stack)
			if earlier != "old" {
				r.refresh("", earlier)
				r.expect("")
			}
			r.deploy("shop\n  web ends:2", "")
			if note := r.stack().Outcome.Reason; note.ID != "" {
				t.Errorf("a new tag has the note %v", note)
			}
			r.do("tag ends:main v3", "")
			r.expectText(r.deploy(stack, ""), "returns to the earlier ends:main@sha256:")
			r.expectDigests("web", earlier)
			if note := r.stack().Outcome.Reason; note.ID != catalog.ImageEarlierDigest {
				t.Errorf("the outcome has the note %v", note)
			}
			r.readGitAgain()
			r.refresh("", "v3")
			r.expect("")
			r.expectDigests("web", "v3")
		})
	}
}

func TestRefreshDeploysARebuiltTag(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web ends:1")
	r.crashes = "shop/web"
	r.do("commit c2", "shop\n  web ends:main")
	r.do("settle for=1s", "")
	r.crashes = ""
	r.expect("shop RolledBack")
	r.expectText(r.refresh("", "ends:main"), "which was rolled back")
	r.expect("shop RolledBack")
	r.expectText(r.refresh("", "rebuilt"), "tries its rolled-back change again")
	r.expect("")
	r.expectDigests("web", "rebuilt")
	r.readGitAgain()
}

func TestWritingDownTheRunningDigestStartsNothing(t *testing.T) {
	const stack = "shop pre=prepare post=smoke\n prepare done:1 job\n smoke done:1 job\n seed done:main job\n" +
		" web ends:main replicas=3 canary=1,promote after=seed:completed"
	for name, digest := range map[string]string{"first digest": "ends:main", "refreshed": "v2"} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, stack)
			r.refresh("", digest)
			r.expect("")
			before := r.taskIDs()
			written := strings.NewReplacer("ends:main", "ends:main@sha256:"+digest, "done:main", "done:main@sha256:done:main").Replace(stack)
			if plan := r.deploy(written, ""); strings.Contains(plan, "replace") {
				t.Errorf("the plan replaces tasks:\n%s", plan)
			}
			r.expectText(r.refresh("", "v3"), "up to date")
			r.expect("")
			if after := r.taskIDs(); after != before {
				t.Errorf("the tasks have changed from %s to %s", before, after)
			}
			r.deploy(strings.Replace(written, "ends:main@sha256:"+digest, "ends:main@sha256:other", 1), "shop open")
		})
	}
}

func TestRefreshRunsNoOtherJob(t *testing.T) {
	const stack = "shop post=smoke\n smoke done:main job\n import done:main job\n web ends:main"
	r := newReleaseWorld(t, stack)
	r.do("tag done:main v2", "")
	r.refresh("", "v2")
	r.expect("")
	r.expectDigests("smoke", "old")
	r.expectDigests("import", "old")
	r.do("run shop/import", "")
	r.expect("")
	r.expectDigests("import", "old v2")
}

func TestCommitAfterAFailedRefreshRunsNoHookWithItsDigest(t *testing.T) {
	const stack = "shop pre=migrate\n migrate ends:main job\n web ends:main"
	r := newMigratedShop(t, stack)
	r.refresh("", "crashes-web")
	r.expect("shop open")
	r.end("migrate", "complete")
	r.expect("shop RolledBack")
	r.deploy(stack+" env.A=1", "shop open")
	r.expectDigests("migrate", "old crashes-web old")
	r.end("migrate", "complete")
	r.expect("")
	r.expectDigests("web", "old")
}

func TestPullPolicyDoesNotResolveToARolledBackDigest(t *testing.T) {
	const stack = "shop\n  web ends:main pull=always order=start-first"
	r := newReleaseWorld(t, stack)
	r.refresh("", "crashes-web")
	r.expect("shop RolledBack")
	r.deploy(stack+" env.A=1", "")
	r.expectDigests("web", "old")
	r.do("tag ends:main fixed", "")
	r.deploy(stack+" env.A=2", "")
	r.expectDigests("web", "fixed")
}

func TestAReleaseNamesOneRefreshOfACommit(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	names := map[string]string{}
	applied := map[string]state.Applied{"old": *r.stack().Applied}
	for _, digest := range []string{"v2", "v3"} {
		r.refresh("", digest)
		r.expect("")
		applied[digest] = *r.stack().Applied
	}
	for digest, to := range applied {
		names[digest] = deployment.RevisionName(new(r.stack()), to)[:8]
	}
	for _, digest := range []string{"old", "v3", "v2"} {
		r.rollBack(names[digest])
		r.expect("")
		r.expectDigests("worker", digest)
	}
}

func TestRepeatedRollbackTriesAgain(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web ends:1")
	r.deploy("shop\n  web ends:2", "")
	r.crashes = "shop/web"
	r.rollBack("")
	r.do("settle for=1s", "")
	r.crashes = ""
	r.expect("shop RolledBack")
	r.rollBack("c1")
	r.expect("")
	r.expectDigests("web", "old")
	if image := r.image(r.tasksOf("web")[0].Spec); image != "ends:1" {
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
			lastTask := r.lastGen("web")
			r.put(store(r.view().Stacks.Ref("shop").Value))
			r.expect("")
			var events []string
			for _, e := range r.view().Events.All() {
				if e.Value.Reason.ID == catalog.RefreshCanceled {
					events = append(events, e.Value.Reason.Message)
				}
			}
			if len(events) != 1 || r.lastGen("web") != lastTask {
				t.Fatalf("got the events %q and %d new tasks, want one event and no task", events, r.lastGen("web")-lastTask)
			}
			r.expectText(events[0], "gitopsctl refresh shop")
			r.expectDigests("web", "old old")
			r.refresh("", "v2")
			r.expect("shop open")
			r.end("migrate", "complete")
			r.expect("")
			r.expectDigests("web", "v2 v2")
		})
	}
}

// Before log format 13, a refresh overwrote the digests of the applied release.
func TestOlderRefreshHasNoRollbackTarget(t *testing.T) {
	r := newReleaseWorld(t, movingShop)
	s := r.view().Stacks.Ref("shop").Value
	deployment.Begin(&s, *s.Applied, deployment.NewTrigger(state.TriggerImage, []string{"ends:main"}), r.now)
	r.put(state.Set("shop", s))
	r.expect("")
	if r.rollBack("") {
		t.Error("a rollback has a target although the earlier digest is unknown")
	}
}
