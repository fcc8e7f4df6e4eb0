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
	fakeforge "github.com/gitopsd/gitopsd/fixtures/kit/forge"
)

func TestGitHubMergeAwaitsRequiredChecks(t *testing.T) {
	t.Parallel()
	ci := func(result string) map[string]string { return map[string]string{fakeforge.RequiredCheck: result} }
	lint := func(result string) map[string]string { return map[string]string{fakeforge.OptionalCheck: result} }
	const merged, failed, pending, behind = "<nil>", `"ci" has failed`, `"ci" is pending`, "is behind"
	passed := ci("success")
	for name, c := range map[string]struct {
		fakeforge.Protection
		want string
	}{
		"passed status":            {fakeforge.Protection{Statuses: passed}, merged},
		"skipped run":              {fakeforge.Protection{Runs: ci("skipped")}, merged},
		"failed status":            {fakeforge.Protection{Statuses: ci("error")}, failed},
		"failed run":               {fakeforge.Protection{Runs: ci("timed_out")}, failed},
		"canceled run":             {fakeforge.Protection{Runs: ci("cancelled")}, failed},
		"both with one name":       {fakeforge.Protection{Statuses: passed, Runs: ci("failure")}, failed},
		"pending status":           {fakeforge.Protection{Statuses: ci("pending")}, pending},
		"pending run":              {fakeforge.Protection{Runs: ci("in_progress")}, pending},
		"never reported":           {fakeforge.Protection{}, pending},
		"optional fails":           {fakeforge.Protection{Runs: passed, Statuses: lint("failure")}, merged},
		"optional never ends":      {fakeforge.Protection{Statuses: passed, Runs: lint("in_progress")}, merged},
		"review":                   {fakeforge.Protection{NeedsReview: true, Runs: passed}, merged},
		"review and failure":       {fakeforge.Protection{NeedsReview: true, Runs: ci("failure")}, failed},
		"state ignores the rule":   {fakeforge.Protection{State: "unstable", Runs: ci("failure")}, failed},
		"state is unknown":         {fakeforge.Protection{State: "unknown", Runs: passed}, "as unknown"},
		"behind":                   {fakeforge.Protection{IsStrict: true, Runs: passed}, behind},
		"behind and failed":        {fakeforge.Protection{IsStrict: true, Runs: ci("failure")}, failed},
		"passed workflow":          {fakeforge.Protection{IsWorkflow: true, Runs: passed}, merged},
		"workflow may have failed": {fakeforge.Protection{IsWorkflow: true, Runs: passed, State: "blocked"}, "workflows"},
		"unreadable, passed":       {fakeforge.Protection{CannotReadRuns: true, Runs: passed, Statuses: lint("failure")}, merged},
		"unreadable, failed":       {fakeforge.Protection{CannotReadRuns: true, Runs: ci("failure")}, "Checks"},
		"unreadable, review":       {fakeforge.Protection{CannotReadRuns: true, Runs: passed, NeedsReview: true}, "Checks"},
		"unreadable, behind":       {fakeforge.Protection{CannotReadRuns: true, Runs: passed, IsStrict: true}, behind},
		"only statuses, review":    {fakeforge.Protection{CannotReadRuns: true, Statuses: passed, NeedsReview: true}, merged},
	} {
		for variant := range 4 {
			c.IsRuleset = variant&1 != 0
			c.CanBypass = variant&2 != 0
			c.IsBehind = func(*fakeforge.Pull) bool { return true }
			want := c.want
			if want == merged && c.NeedsReview && !c.CanBypass {
				want = "status 405"
			}
			state, err := mergeOnGitHub(t, c.Protection)
			mustWait := want != merged && want != failed
			isWaiting := forge.HasStatus(err, http.StatusMethodNotAllowed)
			if !strings.Contains(fmt.Sprint(err), want) || (state == "merged") != (want == merged) || isWaiting != mustWait {
				t.Errorf("%s (ruleset %t, bypass %t): it is %s with %v, want %s", name, c.IsRuleset, c.CanBypass, state, err, want)
			}
		}
	}
}

func mergeOnGitHub(t *testing.T, protection fakeforge.Protection) (state string, err error) {
	f := &fakeforge.Fake{Protection: protection, OnMerge: func(*fakeforge.Pull) string { return "merge" }}
	p := f.Open(fakeforge.Bot, "topic", "head")
	mux := http.NewServeMux()
	f.Register(mux)
	server := httptest.NewServer(mux)
	var source admission.Source
	source.URL = server.URL + "/o/r.git"
	source.Credentials.Forge = (&api.ForgeSpec{Kind: "github", Token: "token"}).Encode()
	client, err := forge.New(source)
	if err == nil {
		err = client.(forge.Merger).Merge(t.Context(), p.Number, p.Head)
	}
	server.Close()
	return p.State, err
}

func TestUpdatesAreMergedIfBranchesMustBeUpToDate(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		f.Lock()
		f.Protection = fakeforge.Protection{IsStrict: true, CanBypass: !f.IsGitLab, IsBehind: func(p *fakeforge.Pull) bool {
			return f.repo.Git("rev-list", p.Head+"..main") != ""
		}}
		f.Unlock()
		files := idleStack("blog", "")
		files["gitops.yaml"] = "imageUpdates: [{all: true, upTo: digest, automerge: [digest], interval: 1s}]"
		f.commit(files)
		f.until("both proposals", func() bool { return len(f.Pulls) == 2 })
		f.edit(f.Pulls[0], func() { f.Protection.Statuses = map[string]string{fakeforge.RequiredCheck: "success"} })
		f.until("a merge, and that of the other's replacement", func() bool {
			var states []string
			for _, p := range f.Pulls {
				states = append(states, p.State)
			}
			slices.Sort(states)
			return slices.Equal(states, []string{"closed", "merged", "merged"})
		})
		if got := f.repo.Git("grep", "-l", "@sha256", "main"); len(strings.Fields(got)) != 2 {
			f.t.Errorf("updated only %s", got)
		}
	})
}
