package routing

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestPortOfTheImageIsUnknownWithoutATask(t *testing.T) {
	for isImagePort, want := range map[bool]uint16{false: 80, true: 0} {
		route := manifest.Route{Host: "a.test", Port: 80, ImagePort: isImagePort, TLS: manifest.RouteTLS{Mode: manifest.TLSOff}}
		w := newWorld(t, withRoutes(route))
		if all, _ := w.issuer.describeRoutes(w.View()); len(all) != 1 || all[0].Port != want {
			t.Errorf("image port %t: got %+v, want port %d", isImagePort, all, want)
		}
	}
}
