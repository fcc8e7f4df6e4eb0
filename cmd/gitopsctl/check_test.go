package main

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestCheckReportsCertificatesAndUnwatchedSites(t *testing.T) {
	for fields, want := range map[string]struct {
		fails        bool
		result, note string
	}{
		`"certificate": {"status": "expired"}`:                     {true, "certificate expired", ""},
		`"certificate": {"status": "mismatched", "lasting": true}`: {true, "certificate mismatched", ""},
		`"certificate": {"status": "mismatched"}`:                  {false, "certificate mismatched", ""},
		`"certificate": {"status": "expired", "accepted": true}`:   {false, "working", ""},
		`"notWatched": "it has a login"`:                           {false, "working, not watched", "a.test: not watched: it has a login"},
	} {
		site := `{"url": "a.test", "grade": "working", "display": {"text": "` + want.result + `"}, ` + fields + `}`
		c, stderr := restartingDaemon(t, "GET /v1/status", `{"index": 7, "stacks": [{"name": "a", "sites": [`+site+`]}]}`)
		var stdout strings.Builder
		c.out = &stdout
		c.now = time.Now
		err := c.checkSites(t.Context(), "", api.SiteCheck{})
		if (err != nil) != want.fails || !strings.Contains(stdout.String(), want.result) || !strings.Contains(stderr.String(), want.note) {
			t.Errorf("%s: got %v\n%s%s", fields, err, &stdout, stderr)
		}
	}
}
