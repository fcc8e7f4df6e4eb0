package reach

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type lastWait struct {
	Waiter
	network.Wait
}

func (l *lastWait) SetWait(_ context.Context, _ string, w network.Wait, _ time.Duration) error {
	l.Wait = w
	return nil
}

func TestAWaitNamesOnlyTheProxiesOnItsNetworks(t *testing.T) {
	service := func(image, net, addr string) endpoints.Service {
		spec := &manifest.Service{Networks: []manifest.Attachment{{Network: net}}, Containers: []manifest.Container{{Image: image}}}
		task := endpoints.Task{Task: &state.Task{Addrs: map[string]string{net: addr}}, Manifest: spec}
		return endpoints.Service{Service: &state.Service{}, Manifest: spec, Tasks: []endpoints.Task{task}}
	}
	app := service("app:2", "front", "10.1.0.2")
	services := []endpoints.Service{
		app, service("traefik:3", "front", "10.1.0.3"), service("caddy:2", "front", "10.1.0.4"),
		service("nginx:1", "front", "10.1.0.5"), service("traefik:3", "other", "10.2.0.2"),
	}
	m, last := &Manager{pass: Pass{View: statetest.New().View()}}, &lastWait{}
	m.applyWait(t.Context(), last, &wait{}, services, app, app.Tasks[0], time.Now())
	if got := fmt.Sprint(last.Proxies); got != "[10.1.0.3 10.1.0.4]" {
		t.Errorf("the proxies are %s", got)
	}
}
