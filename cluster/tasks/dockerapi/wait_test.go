package dockerapi

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestWaitReturnsTheExitCode(t *testing.T) {
	const wait = "POST /containers/shop-web-1/wait"
	f := newFixture(t)
	f.expect(wait, 403, "dockerAPI: control")
	f.apply(admission.DockerGrants.Set("", policy.DockerGrants{"proxy": policy.DockerControl}))
	f.expect(wait+"?condition=soon", 400, "unknown condition")
	f.expect("POST /containers/"+objectID("container", "hidden/web.1.1", "web")+"/wait", 404, "No such container")

	requireCode := func(resp *http.Response) {
		t.Helper()
		if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), `"StatusCode":3`) {
			t.Errorf("%s: got %s, %v", resp.Request.URL, body, err)
		}
	}
	stopped, exited := f.open(wait), f.open(wait+"?condition=next-exit")
	f.apply(state.Set("shop/web.1.1", state.Report{Phase: state.PhaseFailed, Attempt: 1, StartedUnix: 1, ExitCode: 3}))
	requireCode(stopped)
	requireCode(exited)
	f.expect(wait+"?condition=not-running", 200, `"StatusCode":3`)

	removed := f.open(wait + "?condition=removed")
	f.setTask("shop", 1, state.DesiredStop, state.PhaseGone)
	requireCode(removed)
}
