package ingress

import (
	"net/http"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestLowestOrderWinsATie(t *testing.T) {
	for _, base := range []manifest.Route{{}, {Path: "/", Exact: true}, {PathRegex: "^/"}} {
		routeFor := func(order int, headers ...string) manifest.Route {
			r := base
			r.Order = order
			r.Headers = map[string]string{}
			for _, name := range headers {
				r.Headers[name] = "1"
			}
			return r
		}
		table := tableOf(routeFor(1, "B"), echo(t, "second")).with(routeFor(0, "A"), echo(t, "first")).
			with(routeFor(2, "A", "C"), echo(t, "specific"))
		for range 2 {
			r := newRig(t, table)
			r.expect("200 first", "GET a.test/", "A", "1", "B", "1")
			r.expect("200 second", "GET a.test/", "B", "1")
			r.expect("200 specific", "GET a.test/", "A", "1", "C", "1")
			table = &Table{Pools: table.Pools, Routes: slices.Clone(table.Routes)}
			slices.Reverse(table.Routes)
		}
	}
}

func TestAddedHeadersKeepExistingValues(t *testing.T) {
	backend := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Set-Cookie"] = []string{"session=1"}
		w.Header()["Seen"] = r.Header["Tag"]
	})
	r := newRig(t, tableOf(manifest.Route{Filters: &manifest.Filters{
		AddRequestHeaders:  map[string]string{"Tag": "proxy"},
		AddResponseHeaders: map[string]string{"Set-Cookie": "track=stable"},
	}}, backend))
	got := r.expect("200", "GET a.test/", "Tag", "client")
	if !slices.Equal(got["Set-Cookie"], []string{"session=1", "track=stable"}) || !slices.Equal(got["Seen"], []string{"client", "proxy"}) {
		t.Errorf("got %v", got)
	}
}
