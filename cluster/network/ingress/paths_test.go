package ingress

import (
	"hash/maphash"
	"net/http"
	"testing"
)

func TestErrorsCountOnlyOnPathsThatWorked(t *testing.T) {
	var c pathCounters
	c.observe("/hooks/s3cr3tt0ken", http.StatusOK, false)
	c.observe("/hooks/s3cr3tt0ken", http.StatusBadGateway, false)
	c.observe("/feed", http.StatusInternalServerError, false)
	var got RouteStats
	if c.addTo(&got); got.Unproven != 1 || got.FailedPath != "/hooks/..." {
		t.Errorf("got %+v", got)
	}
}

func TestOnlyTheFailedPathEndsItsFailure(t *testing.T) {
	var c pathCounters
	other := "/"
	for maphash.String(pathSeed, other)%rememberedPaths == maphash.String(pathSeed, "/cart")%rememberedPaths {
		other += "a"
	}
	for _, step := range []struct {
		path   string
		status int
		want   uint64
	}{{"/cart", 200, 0}, {"/cart", 500, 0}, {other, 200, 0}, {"/cart", 200, 1}, {"/cart", 200, 1}} {
		c.observe(step.path, step.status, false)
		var got RouteStats
		if c.addTo(&got); got.Recoveries != step.want {
			t.Errorf("after %+v: got %+v", step, got)
		}
	}
}
