package dockerapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fixture serves the API to the task proxy/web.1.1. Its source also has the stack shop.
type fixture struct {
	control.State
	api.Live
	t      *testing.T
	client *client
	url    string

	mu      sync.Mutex
	state   *state.State
	changed chan struct{}
}

func (f *fixture) View() *state.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.View()
}

func (f *fixture) Changed(after uint64) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.View().Index <= after {
		return f.changed
	}
	done := make(chan struct{})
	close(done)
	return done
}

func (f *fixture) Logs(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	line(api.LogLine{Stream: "stdout", Time: time.Unix(1, 0), Text: []byte("out")})
	line(api.LogLine{Stream: "stderr", Time: time.Unix(2, 0), Text: []byte("err")})
	if q.Follow {
		<-ctx.Done()
	}
	return nil
}

func (f *fixture) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	f.apply(cmd.Items[0]...)
	return state.Result{}, nil
}

func (f *fixture) apply(changes ...state.Change) {
	f.mu.Lock()
	defer f.mu.Unlock()
	data, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{changes}})
	if err == nil {
		_, err = f.state.Apply(f.state.View().Index+1, 1, data)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fixture) setTask(stack string, gen int, desired state.Desired, phase state.Phase) {
	id := state.TaskID(stack, "web", 1, gen)
	f.apply(state.Set(id, state.Task{
		ID: id, Stack: stack, Service: "web", Slot: 1, Gen: gen, Node: "n1", Spec: "spec", Desired: desired,
		Addrs: map[string]string{"front": "10.0.0.2"},
	}), state.Set(id, state.Report{
		Phase: phase, Health: state.HealthHealthy, Attempt: 1, StartedUnix: 1,
		Exposed: map[string][]string{"web": {"80/tcp", "nonsense"}},
	}))
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, state: state.New(), changed: make(chan struct{})}
	f.apply(state.Set("n1", state.Node{Name: "one", Role: state.RoleWorker, CPU: 2e9}),
		state.Set("spec", state.Spec{Service: manifest.Service{
			Name: "web", Replicas: 1, Networks: []manifest.Attachment{{Network: "front"}},
			Labels: map[string]string{"traefik.enable": "true"},
			Containers: []manifest.Container{{
				Name: "web", Image: "docker.io/library/web:1", Labels: map[string]string{labelProject: "forged"},
				Env: map[string]string{"A": "hidden"}, Command: &[]string{"hidden"}, Entrypoint: &[]string{"hidden"},
				Health: &manifest.Health{Test: []string{"CMD", "hidden"}},
			}},
		}}))
	for stack, source := range map[string]string{"proxy": "home", "shop": "home", "hidden": "other"} {
		f.apply(state.Set(stack, state.Stack{Source: source}), state.Set(stack+"/web", state.Service{Target: "spec"}))
		f.setTask(stack, 1, state.DesiredRun, state.PhaseRunning)
	}
	f.client = &client{server: newServer(feature.Host{State: f, Live: f, ID: "n1"}, Config{}), task: "proxy/web.1.1"}
	f.client.cfg.Stats = func(context.Context, api.StatsQuery) api.Stats {
		return api.Stats{Containers: []api.ContainerStats{{Container: "web", CPUSeconds: 2}}}
	}
	server := httptest.NewServer(f.client.handler(t.Context()))
	t.Cleanup(server.Close)
	f.url = server.URL
	return f
}

func (f *fixture) open(request string) *http.Response {
	method, path, _ := strings.Cut(request, " ")
	req, _ := http.NewRequestWithContext(f.t.Context(), method, f.url+path, nil)
	req.Header.Set("User-Agent", "Traefik 3")
	resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// expect also checks that the response has neither a private value nor another source's stack.
func (f *fixture) expect(request string, status int, want string) {
	f.t.Helper()
	resp := f.open(request)
	data, err := io.ReadAll(resp.Body)
	body := "^" + string(data) + "$"
	if resp.StatusCode != status || !strings.Contains(body, want) || strings.Contains(body, "hidden") || err != nil {
		f.t.Errorf("%s: got %d %s (%v), want %d %s", request, resp.StatusCode, body, err, status, want)
	}
}

func TestRequests(t *testing.T) {
	f := newFixture(t)
	list := func(filters string) string { return "GET /containers/json?filters=" + url.QueryEscape(filters) }
	shop, foreign := objectID("container", "shop/web.1.1", "web"), objectID("container", "hidden/web.1.1", "web")
	f.expect("GET /v1.24/_ping", 200, "^OK$")
	f.expect("GET /v1.99/version", 200, `"ApiVersion":"1.47"`)
	f.expect("GET /v1.23/version", 400, "too old")
	f.expect("GET /info", 200, `"ContainersRunning":2`)
	f.expect("GET /containers/json?limit=0", 200, `"PrivatePort":80,"Type":"tcp"}]`)
	f.expect(list(`{"name":{"^/shop":true,"none":true}}`), 200, `^[{"Id":"`+shop)
	f.expect(list(`{"label":["com.docker.compose.project=shop"],"ancestor":["web"]}`), 200, `^[{"Id":"`+shop)
	f.expect(list(`{"label":["com.docker.compose.project","none"]}`), 200, "^[]")
	f.expect(list(`{"color":["red"]}`), 400, "invalid filter")
	f.expect(list(`[`), 400, "invalid filters")
	f.expect(list(`{"name":["a{1000}"]}`), 400, "counted repetition")
	f.expect("GET /containers/"+shop[:12]+"/json", 200, `"Name":"/shop-web-1"`)
	f.expect("GET /containers/web-1/json", 200, `"Name":"/proxy-web-1"`)
	f.expect("GET /containers/"+foreign+"/json", 404, "No such container")
	f.expect("GET /containers/"+foreign+"/stats", 404, "No such container")
	f.expect("GET /containers/shop-web-1/stats?stream=false", 200,
		`"precpu_stats":{"cpu_usage":{"total_usage":2000000000`)
	f.expect("GET /containers/shop-web-1/archive?path=/", 403, "gitopsctl cp")
	f.expect("POST /containers/create", 403, "read-only")
	f.expect("DELETE /containers/shop-web-1", 403, "read-only")
	f.expect("GET /networks/front", 200, `"Name":"shop-web-1"`)
	f.expect("GET /services", 200, `"Replicated":{"Replicas":1}`)
	f.expect("GET /tasks", 200, `"Addresses":["10.0.0.2/32"]`)
	f.expect("GET /nodes/"+nodeID("n1"), 200, `"Addr":"127.0.0.1"`)
	f.expect("GET /configs", 200, "^[]")
	f.expect("GET /events?until=1", 200, "^$")
	f.expect("GET /events?until=soon", 400, "invalid time")

	caller, _ := f.View().Tasks.Get(f.client.task)
	f.apply(state.Delete[state.Task](f.client.task, caller.Version))
	f.expect("GET /containers/json", 403, "was removed")
}

func TestLogsNeedAGrant(t *testing.T) {
	f := newFixture(t)
	const logs = "GET /containers/shop-web-1/logs?stdout=1"
	f.expect(logs, 403, "dockerAPI: logs")
	f.apply(admission.DockerGrants.Set("", policy.DockerGrants{"proxy": policy.DockerLogs}))
	f.expect(logs+"&stderr=true", 200, "^\x01\x00\x00\x00\x00\x00\x00\x04out\n\x02\x00\x00\x00\x00\x00\x00\x04err\n$")
	f.expect(logs+"&stderr=1&until=1.5&timestamps=1", 200, "1970-01-01T00:00:01.000000000Z out\n$")
	followed := f.open(logs + "&follow=1")
	f.apply(admission.DockerGrants.Set("", nil))
	if _, err := io.ReadAll(followed.Body); err != nil {
		t.Errorf("the stream did not end with the grant: %v", err)
	}
}

func TestControlNeedsAGrant(t *testing.T) {
	f := newFixture(t)
	f.client.clients.Store(f.client.task, f.client)
	f.expect("POST /containers/shop-web-1/stop", 403, "dockerAPI: control")
	if got := f.client.notices(f.View()); len(got) != 1 || got[0].Reason.ID != catalog.DockerRefused || got[0].Stack != "proxy" {
		t.Errorf("got the notices %+v", got)
	}
	f.apply(admission.DockerGrants.Set("", policy.DockerGrants{"proxy": policy.DockerControl}))
	if got := f.client.notices(f.View()); len(got) > 0 {
		t.Errorf("the grant left the notices %+v", got)
	}
	f.expect("POST /containers/shop-web-1/start", 304, "^$")
	f.expect("POST /containers/shop-web-1/kill?signal=BOGUS", 400, "unknown signal")
	f.expect("POST /containers/shop-web-1/exec", 400, "not a JSON object")
	f.expect("GET /exec/1/json", 404, "No such exec")
	for _, verb := range []string{verbStop, verbStart, verbRestart, verbKill, verbExec} {
		f.expect("POST /containers/"+objectID("container", "hidden/web.1.1", "web")+"/"+verb, 404, "No such container")
		call := api.DockerCall{Verb: verb, Caller: f.client.task}
		if err := authorize(f.View(), call, "hidden/web.1.1"); api.KindOf(err) != api.NotFound {
			t.Errorf("the leader's answer to %s in another source: %v", verb, err)
		}
	}
	for _, request := range []string{"POST /containers/create", "POST /containers/shop-web-1/update", "PUT /containers/shop-web-1/archive"} {
		f.expect(request, 403, "read-only")
	}
}

func TestReplacementAsSeenByAProxy(t *testing.T) {
	f := newFixture(t)
	f.client.maxHold = time.Millisecond
	f.expect("GET /containers/json", 200, "shop-web-1")
	f.expect("GET /services", 200, "shop_web")
	f.setTask("shop", 1, state.DesiredStop, state.PhaseStopping) // between the list and the subscription
	stream := json.NewDecoder(f.open("GET /events?filters=" + url.QueryEscape(`{"type":["container"]}`)).Body)
	expectEvents := func(actions ...string) {
		t.Helper()
		for _, want := range actions {
			var e struct{ Action, Status string }
			if err := stream.Decode(&e); e.Action != want || e.Status != want {
				t.Fatalf("got %+v (%v), want %s", e, err, want)
			}
		}
	}
	expectEvents("health_status: unhealthy")
	for _, list := range []string{"GET /containers/json", "GET /services"} {
		if !f.client.mayRouteTo("shop/web.1.1") {
			t.Errorf("drained before %s", list)
		}
		f.expect(list, 200, "shop")
	}
	if f.client.mayRouteTo("shop/web.1.1") {
		t.Error("not drained after both lists")
	}
	f.setTask("shop", 2, state.DesiredRun, state.PhaseRunning)
	expectEvents("rename", "create", "start", "health_status: healthy")
	f.expect("GET /containers/shop-web-1/json", 200, "shop/web.1.2")
	f.setTask("shop", 1, state.DesiredStop, state.PhaseGone)
	expectEvents("die", "stop", "destroy")
}
