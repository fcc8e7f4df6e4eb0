package reach

import (
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestWithdrawnPortStaysExposed(t *testing.T) {
	const addr = "10.0.0.2"
	port := func(target uint16) network.Service {
		return network.Service{
			Key:      "shop/web",
			Ports:    []network.Port{{Protocol: network.TCP, Target: target}},
			Backends: []netip.Addr{netip.MustParseAddr(addr)},
		}
	}
	began := time.Unix(1000, 0)
	for _, c := range []struct {
		name    string
		service string // of the task that has the address
		after   time.Duration
		want    []network.Service
	}{
		{"within the grace period", "web", exposureGrace, []network.Service{port(81), port(80)}},
		{"after it", "web", exposureGrace + time.Second, []network.Service{port(81)}},
		{"another service has the address", "db", 0, []network.Service{port(81)}},
	} {
		t.Run(c.name, func(t *testing.T) {
			task := state.Task{Stack: "shop", Service: c.service, Addrs: map[string]string{"net": addr}}
			assigned := []converge.Assignment{{Task: task}}
			var e exposures
			e.update([]network.Service{port(80), port(81)}, assigned, began.Add(-time.Hour))
			e.update([]network.Service{port(81)}, assigned, began)
			got := e.update([]network.Service{port(81)}, assigned, began.Add(c.after))
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("exposed %v, want %v", got, c.want)
			}
		})
	}
}
