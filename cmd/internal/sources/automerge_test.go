package sources

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
)

func TestGitHubMergeAwaitsRequiredChecks(t *testing.T) {
	t.Parallel()
	ci := func(result string) map[string]string { return map[string]string{requiredCheck: result} }
	lint := func(result string) map[string]string { return map[string]string{optionalCheck: result} }
	const merged, failed, pending, behind = "<nil>", `"ci" has failed`, `"ci" is pending`, "is behind"
	passed := ci("success")
	for name, c := range map[string]struct {
		fakeProtection
		want string
	}{
		"passed status":            {fakeProtection{statuses: passed}, merged},
		"skipped run":              {fakeProtection{runs: ci("skipped")}, merged},
		"failed status":            {fakeProtection{statuses: ci("error")}, failed},
		"failed run":               {fakeProtection{runs: ci("timed_out")}, failed},
		"canceled run":             {fakeProtection{runs: ci("cancelled")}, failed},
		"both with one name":       {fakeProtection{statuses: passed, runs: ci("failure")}, failed},
		"pending status":           {fakeProtection{statuses: ci("pending")}, pending},
		"pending run":              {fakeProtection{runs: ci("in_progress")}, pending},
		"never reported":           {fakeProtection{}, pending},
		"optional fails":           {fakeProtection{runs: passed, statuses: lint("failure")}, merged},
		"optional never ends":      {fakeProtection{statuses: passed, runs: lint("in_progress")}, merged},
		"review":                   {fakeProtection{needsReview: true, runs: passed}, merged},
		"review and failure":       {fakeProtection{needsReview: true, runs: ci("failure")}, failed},
		"state ignores the rule":   {fakeProtection{state: "unstable", runs: ci("failure")}, failed},
		"state is unknown":         {fakeProtection{state: "unknown", runs: passed}, "as unknown"},
		"behind":                   {fakeProtection{isStrict: true, runs: passed}, behind},
		"behind and failed":        {fakeProtection{isStrict: true, runs: ci("failure")}, failed},
		"passed workflow":          {fakeProtection{isWorkflow: true, runs: passed}, merged},
		"workflow may have failed": {fakeProtection{isWorkflow: true, runs: passed, state: "blocked"}, "workflows"},
		"unreadable, passed":       {fakeProtection{cannotReadRuns: true, runs: passed, statuses: lint("failure")}, merged},
		"unreadable, failed":       {fakeProtection{cannotReadRuns: true, runs: ci("failure")}, "Checks"},
		"unreadable, review":       {fakeProtection{cannotReadRuns: true, runs: passed, needsReview: true}, "Checks"},
		"unreadable, behind":       {fakeProtection{cannotReadRuns: true, runs: passed, isStrict: true}, behind},
		"only statuses, review":    {fakeProtection{cannotReadRuns: true, statuses: passed, needsReview: true}, merged},
	} {
		for variant := range 4 {
			c.isRuleset = variant&1 != 0
			c.canBypass = variant&2 != 0
			c.isBehind = func(*fakePull) bool { return true }
			want := c.want
			if want == merged && c.needsReview && !c.canBypass {
				want = "status 405"
			}
			state, err := mergeOnGitHub(t, c.fakeProtection)
			mustWait := want != merged && want != failed
			isWaiting := forge.HasStatus(err, http.StatusMethodNotAllowed)
			if !strings.Contains(fmt.Sprint(err), want) || (state == "merged") != (want == merged) || isWaiting != mustWait {
				t.Errorf("%s (ruleset %t, bypass %t): it is %s with %v, want %s", name, c.isRuleset, c.canBypass, state, err, want)
			}
		}
	}
}

func mergeOnGitHub(t *testing.T, protection fakeProtection) (state string, err error) {
	f := &fakeForge{protection: protection}
	p := f.open(userBot, "topic", "head")
	mux := http.NewServeMux()
	f.servePulls(mux, nil)
	f.serveMerges(mux, func(*fakePull) string { return "merge" })
	server := httptest.NewServer(mux)
	var source admission.Source
	source.URL = server.URL + "/o/r.git"
	source.Credentials.Forge = (&api.ForgeSpec{Kind: "github", Token: "token"}).Encode()
	client, err := forge.New(source)
	if err == nil {
		err = client.(forge.Merger).Merge(t.Context(), p.number, p.head)
	}
	server.Close()
	return p.state, err
}

func TestUpdatesAreMergedIfBranchesMustBeUpToDate(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		f.Lock()
		f.protection = fakeProtection{isStrict: true, canBypass: !f.isGitLab, isBehind: func(p *fakePull) bool {
			return f.repo.Git("rev-list", p.head+"..main") != ""
		}}
		f.Unlock()
		files := idleStack("blog", "")
		files["gitops.yaml"] = "imageUpdates: [{all: true, upTo: digest, automerge: [digest], interval: 1s}]"
		f.commit(files)
		f.until("both proposals", func() bool { return len(f.pulls) == 2 })
		f.edit(f.pulls[0], func() { f.protection.statuses = map[string]string{requiredCheck: "success"} })
		f.until("a merge, and that of the other's replacement", func() bool {
			var states []string
			for _, p := range f.pulls {
				states = append(states, p.state)
			}
			slices.Sort(states)
			return slices.Equal(states, []string{"closed", "merged", "merged"})
		})
		if got := f.repo.Git("grep", "-l", "@sha256", "main"); len(strings.Fields(got)) != 2 {
			f.t.Errorf("updated only %s", got)
		}
	})
}
