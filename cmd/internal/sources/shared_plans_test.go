package sources

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
)

// getPlan requests the plan of a pull request as a viewer who is limited to a scope.
func (f *forgeTest) getPlan(query string, scope ...string) (status int, body string) {
	server := api.NewServer(api.Config{Backend: f.node, Live: f.node.Host().Live, Routes: f.routes})
	answer := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, "/v1/pull-requests/plan?"+query, nil)
	server.HandlerFor(api.Caller{Name: "viewer", Role: api.RoleViewer, Stacks: scope}).ServeHTTP(answer, request)
	return answer.Code, answer.Body.String()
}

func (f *forgeTest) awaitPlanStatus(query string, want int) {
	f.t.Helper()
	f.until(query+" to get "+http.StatusText(want), func() bool {
		status, _ := f.getPlan(query)
		return status == want
	})
}

func TestPlanOfAPullRequestIsServedForOneStack(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, threeStacks("{}"))
	f.awaitDeployed("wiki")
	files := idleStack("shop", "environment: {PASSWORD: hunter2}\n    stop_grace_period: 42s")
	maps.Copy(files, idleStack("wiki", "privileged: true"))
	p := f.propose(forge.Maintainer, "two", files)
	f.awaitPlanStatus("stack=shop&number=1", http.StatusOK)
	for _, scope := range [][]string{nil, {"shop"}} {
		_, body := f.getPlan("stack=shop&number=1", scope...)
		_, text, _ := strings.Cut(body, `"text"`)
		isComplete := strings.Contains(text, "shop/web") && strings.Contains(text, "42s")
		if !isComplete || strings.Contains(body, "wiki") || strings.Contains(body, "hunter2") {
			t.Errorf("scope %q: want only the masked changes of shop, got %s", scope, body)
		}
	}
	if _, body := f.getPlan("stack=wiki&number=1"); !strings.Contains(body, "baseline/privileged") {
		t.Errorf("the plan of wiki lacks its finding: %s", body)
	}
	for query, want := range map[string]int{
		"stack=wiki&number=1": http.StatusForbidden,
		"stack=blog&number=1": http.StatusConflict, // it does not change that stack
		"stack=shop&number=2": http.StatusConflict,
		"stack=shop":          http.StatusConflict,
	} {
		if status, body := f.getPlan(query, "shop", "blog"); status != want {
			t.Errorf("%s: status %d, want %d: %s", query, status, want, body)
		}
	}

	// A commit that may not be planned does not keep the plan of the one before.
	f.edit(p, func() { p.IsFork = true })
	f.push(p, idleStack("shop", "stop_grace_period: 43s"))
	f.awaitPlanStatus("stack=shop&number=1", http.StatusConflict)
}
