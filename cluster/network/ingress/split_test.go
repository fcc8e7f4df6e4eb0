package ingress

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// splitTable gives 90% of a route to shop/v1, and 10% to shop/v2, which also gets the header X-Version: v2.
func splitTable(base manifest.Route, first Backend, second ...Backend) *Table {
	byHeader := manifest.Route{Headers: map[string]string{"X-Version": "v2"}}
	table := tableOf(base, first).with(base, second...).with(byHeader, second...)
	for i, service := range []string{"shop/v1", "shop/v2", "shop/v2"} {
		table.Routes[i].Service = service
		table.Routes[i].Weight = []int{90, 10, 0}[i]
	}
	return table
}

// expectShare checks how many of 100 responses begin with a text.
func (r *rig) expectShare(least, most int, want string, headers ...string) {
	r.t.Helper()
	count := 0
	for range 100 {
		r.update(r.config.Load().Table) // must not restart the sequence, or reset a limit
		if got, _ := r.do("GET a.test/", headers...); strings.HasPrefix(got, want) {
			count++
		}
	}
	if count < least || count > most {
		r.t.Errorf("%d of 100 responses are %q, want %d to %d", count, want, least, most)
	}
}

func TestSplit(t *testing.T) {
	first, second := echo(t, "v1"), echo(t, "v2")
	for _, base := range []manifest.Route{{}, {PathRegex: "^/"}} {
		table := splitTable(base, first, second)
		newRig(t, table).expectShare(9, 11, "200 v2")
		newRig(t, table.forLevel(rulesLevel)).expectShare(100, 100, "200 v1")
	}
	r := newRig(t, splitTable(manifest.Route{Sticky: true}, first, second))
	r.expectShare(100, 100, "200 v2", "X-Version", "v2")
	r.expectShare(100, 100, "200 v2", "Cookie", "gitopsd.shop.v2=replaced")

	r.update(splitTable(manifest.Route{Sticky: true}, first))
	r.expectShare(100, 100, "200 v1", "Cookie", "gitopsd.shop.v2=replaced")
	r.expect("503", "GET a.test/", "X-Version", "v2")
}

func TestSplitAvoidsItsLastResort(t *testing.T) {
	for want, second := range map[string][]Backend{"200 v1": nil, "200 v2": {echo(t, "v2")}} {
		table := splitTable(manifest.Route{}, echo(t, "v1"), second...)
		table.Routes[0].IsLastResort = true
		newRig(t, table).expectShare(100, 100, want)
	}
}

func TestSplitHasOneRateLimit(t *testing.T) {
	limit := manifest.RateLimit{Requests: 1, Per: manifest.Duration(time.Hour), Burst: 5}
	newRig(t, splitTable(manifest.Route{RateLimit: limit}, echo(t, "v1"), echo(t, "v2"))).expectShare(5, 5, "200")
}

func TestSleepingServiceKeepsItsShare(t *testing.T) {
	withTasks := func(second ...Backend) *Table {
		table := splitTable(manifest.Route{}, echo(t, "v1"), second...)
		table.Routes[1].Weight = 1000000
		table.Routes[1].Sleep = &manifest.Sleep{WakeTimeout: manifest.Duration(time.Minute), Queue: 1}
		return table
	}
	r := newRig(t, withTasks())
	result := make(chan string)
	go func() {
		got, _ := r.do("GET a.test/")
		result <- got
	}()
	wait.Until(t, 30*time.Second, "the request", func() bool { return slices.Equal(r.waiting.await(nil), []string{"shop/v2"}) })
	r.update(withTasks(echo(t, "v2")))
	if got := <-result; got != "200 v2 /" {
		t.Errorf("got %q", got)
	}
}

func TestStatus500IsRetriedOnlyOnRequest(t *testing.T) {
	var tries atomic.Int64
	failing := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		tries.Add(1)
		w.WriteHeader(http.StatusInternalServerError)
	})
	base := manifest.Route{Path: "/all", Retry: &manifest.Retry{Attempts: 2, Budget: 100, All5xx: true}}
	table := splitTable(base, failing, echo(t, "v2")).with(manifest.Route{}, failing)
	for request, want := range map[string]int64{"GET a.test/all": 3, "POST a.test/all": 1, "GET a.test/": 1} {
		newRig(t, table).expect("500", request) // the first request is for v1, and so are its retries
		if got := tries.Swap(0); got != want {
			t.Errorf("%s was sent %d times, want %d", request, got, want)
		}
	}
}
