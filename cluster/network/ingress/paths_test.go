package ingress

import (
	"fmt"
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
	const other = "/"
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

func TestPageFailsUntilItAnswers(t *testing.T) {
	var c pathCounters
	errorsAfter := func(statuses ...int) (errors uint64) {
		for _, status := range statuses {
			c.observe("/order", status, false)
		}
		var got RouteStats
		c.addTo(&got)
		for _, page := range got.FailingPages {
			errors += page.Errors
		}
		return errors
	}
	for _, step := range []struct {
		statuses []int
		want     uint64
	}{{[]int{500}, 0}, {[]int{200, 500, 502}, 2}, {[]int{503}, 2}, {[]int{302, 500}, 1}, {[]int{404}, 0}, {[]int{500}, 1}} {
		if got := errorsAfter(step.statuses...); got != step.want {
			t.Errorf("after %v: %d errors in a row, want %d", step.statuses, got, step.want)
		}
	}
	for i := range 10_000 {
		c.observe(fmt.Sprint("/product/", i), http.StatusOK, false)
	}
	if got := errorsAfter(); got != 1 {
		t.Errorf("other pages have left %d errors", got)
	}
	var pages []FailingPage
	for i := range c.buckets {
		pages = c.buckets[i].appendFailing(pages, uptime()+failureLifetime)
	}
	if len(pages) > 0 {
		t.Errorf("an hour without a request has left %+v", pages)
	}
}
