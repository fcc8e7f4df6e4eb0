package forge

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// requestLog answers each request itself, and records its second on the simulated clock.
type requestLog []string

func (l *requestLog) RoundTrip(r *http.Request) (*http.Response, error) {
	*l = append(*l, fmt.Sprint(r.Method, time.Now().Second()))
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: r}, nil
}

func TestOnlyWritesToGitHubAreSpaced(t *testing.T) {
	for kind, want := range map[string]string{
		"github": "[PATCH0 GET0 PATCH1 GET1 PATCH2 GET2]", "gitea": "[PATCH0 GET0 PATCH0 GET0 PATCH0 GET0]",
	} {
		synctest.Test(t, func(t *testing.T) {
			defer pacers.Clear()
			var log requestLog
			for range 3 {
				c, err := New(sourceAt("https://localhost/o/r", api.ForgeSpec{Kind: kind}))
				if err != nil {
					t.Fatal(err)
				}
				hub, isGitHub := c.(*github)
				if !isGitHub {
					hub = c.(*gitea).github
				}
				hub.client.Transport = &log
				c.Close(t.Context(), 1)
				c.Get(t.Context(), 1)
			}
			if got := fmt.Sprint(log); got != want {
				t.Errorf("%s: got %s, want %s", kind, got, want)
			}
		})
	}
}
