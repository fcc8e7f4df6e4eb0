package sources

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
)

// stackEdits are allowed, warned about, denied, or do not render. Some only move the line of a finding.
var stackEdits = []string{
	"", "environment: {A: b}", "privileged: true", "\n\n    privileged: true", "cap_add: [NET_ADMIN]",
	"\n    cap_add: [NET_ADMIN]", "ports: ['80:80']", "environment: {A: $UNSET}", "ports: 5", "volumes: [/etc:/host]",
}

func randomStacks(random *rand.Rand, count int) repo.Files {
	files := repo.Files{}
	for range count {
		maps.Copy(files, idleStack(fmt.Sprint("s", random.IntN(5)), stackEdits[random.IntN(len(stackEdits))]))
	}
	return files
}

// The pull requests that appear together share a round. One that appears alone is planned afresh.
func TestReusedPlanEqualsAFreshOne(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // the cases must repeat
			f := newForgeTest(t, api.ForgeSpec{Kind: "gitlab"}, threeStacks("{}"))
			f.awaitDeployed("wiki")
			f.commit(randomStacks(random, 8))
			var heads []string
			for i := range 5 {
				branch := fmt.Sprint("b", i)
				f.repo.Set("refs/heads/"+branch, f.repo.Tip("main"))
				heads = append(heads, f.repo.Apply(repo.Change{Branch: branch, Files: randomStacks(random, 2)}))
			}
			open := func(heads ...string) (pulls []*forge.Pull) {
				f.Lock()
				defer f.Unlock()
				for _, head := range heads {
					pulls = append(pulls, f.Open(forge.Maintainer, head, head))
				}
				return pulls
			}
			var reused []string
			for _, p := range open(heads...) {
				reused = append(reused, f.expect(p, "", "Plan of"))
				f.edit(p, func() { p.State = "closed" }) // or the renewal of a denial would begin the next round
			}
			for i, head := range heads {
				p := open(head)[0]
				if fresh := f.expect(p, "", "Plan of"); fresh != reused[i] {
					t.Errorf("the reused plan is\n%s\nbut a fresh one is\n%s", reused[i], fresh)
				}
				f.edit(p, func() { p.State = "closed" })
			}
		})
	}
}

func TestOnlyANewHeadSpeedsUpPolls(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "gitlab"}, idleStack("shop", ""))
	f.awaitDeployed("shop")
	takeActivity := func() bool {
		_, isActive := f.reviews.expected.LoadAndDelete("apps")
		return isActive
	}
	p := f.propose(forge.Maintainer, "change", idleStack("shop", "stop_grace_period: 42s"))
	f.expect(p, "success", "42s")
	takeActivity()
	f.operate(api.Operation{Kind: api.OpSuspend, Stack: "shop"})
	if f.expect(p, "success", "suspended"); takeActivity() {
		t.Error("a renewal counts as activity")
	}
	f.push(p, idleStack("shop", "stop_grace_period: 43s"))
	if f.expect(p, "success", "43s"); !takeActivity() {
		t.Error("a new head does not count as activity")
	}
	_, err := f.node.Host().Planner.PlanRevision(t.Context(), "apps", "change")
	if f.check(err); !takeActivity() {
		t.Error("a user's plan does not count as activity")
	}
}
