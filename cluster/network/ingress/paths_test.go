package ingress

import (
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
