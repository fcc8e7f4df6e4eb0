package imagepolicy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// The reports are written for this test, after the scanners' formats.
func TestParseReport(t *testing.T) {
	want := []api.Vulnerability{{ID: "B", Severity: "critical", Package: "b 1", FixedIn: "2"}, {ID: "A", Severity: "high", Package: "a 1"}}
	for scanner, report := range map[string]string{
		"grype": `{"matches": [
			{"vulnerability": {"id": "A", "severity": "High"}, "artifact": {"name": "a", "version": "1"}},
			{"vulnerability": {"id": "A", "severity": "High"}, "artifact": {"name": "again", "version": "1"}},
			{"vulnerability": {"id": "C", "severity": "Negligible"}},
			{"vulnerability": {"id": "B", "severity": "Critical", "fix": {"versions": ["2"]}}, "artifact": {"name": "b", "version": "1"}}]}`,
		"trivy": `{"SchemaVersion": 2, "Results": [{}, {"Vulnerabilities": [
			{"VulnerabilityID": "A", "Severity": "HIGH", "PkgName": "a", "InstalledVersion": "1"},
			{"VulnerabilityID": "B", "Severity": "CRITICAL", "PkgName": "b", "InstalledVersion": "1", "FixedVersion": "2"}]}]}`,
	} {
		rule := &policy.ScanRule{Scanner: scanner, Report: "high"}
		if got, err := parseReport(rule, strings.NewReader(report)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v, %v", scanner, got, err)
		}
		for _, bad := range []string{"", "{}", "null", report[:len(report)-2]} {
			if _, err := parseReport(rule, strings.NewReader(bad)); err == nil {
				t.Errorf("%s: %q passes", scanner, bad)
			}
		}
	}
}

func TestJudge(t *testing.T) {
	end := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	rule := &policy.ScanRule{Block: "critical", Exemptions: []policy.Exemption{{Rule: "A", Stack: "shop", Until: end}}}
	found := []api.Vulnerability{{ID: "A", Severity: "critical"}, {ID: "B", Severity: "high"}}
	for name, c := range map[string]struct {
		stack string
		r     result
		at    time.Duration
		want  string
	}{
		"exempt":           {"shop", result{Findings: found, Omitted: 1}, -time.Second, ""},
		"expired":          {"shop", result{Findings: found}, 0, catalog.ImageVulnerable},
		"other stack":      {"blog", result{Findings: found}, -time.Second, catalog.ImageVulnerable},
		"omitted severe":   {"shop", result{Findings: found[:1], Omitted: 1}, -time.Second, catalog.ImageVulnerable},
		"failed after one": {"shop", result{Scanned: end, Error: "no database"}, 0, catalog.ImageUnscanned},
	} {
		got := ""
		if refusal := judge(rule, taskrun.GatedImage{Stack: c.stack}, c.r, end.Add(c.at)); refusal != nil {
			got = refusal.ID
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFindNew(t *testing.T) {
	scan := api.ImageScan{Scanned: time.Unix(1, 0), Findings: []api.Vulnerability{{ID: "C"}, {ID: "B"}, {ID: "D", Exempt: true}}}
	ids, news := findNew([]string{"A", "B"}, []api.ImageScan{scan, scan})
	if !slices.Equal(ids, []string{"B", "C"}) || len(news) != 1 || news[0].ID != "C" {
		t.Errorf("got %v and %v", ids, news)
	}
	if ids, _ := findNew([]string{"A"}, []api.ImageScan{{}}); !slices.Equal(ids, []string{"A"}) {
		t.Errorf("an image without a scan leaves %v", ids)
	}
}

func TestScanIsDue(t *testing.T) {
	now, rule := time.Now(), &policy.ScanRule{Interval: 3600e9}
	clean, failed := result{Tried: now}, result{Tried: now, Error: "no database"}
	if clean.isDue(rule, now.Add(59*time.Minute), time.Minute) || !clean.isDue(rule, now.Add(time.Hour), time.Minute) ||
		!failed.isDue(rule, now.Add(time.Minute), time.Minute) || !(result{}).isDue(rule, now, time.Minute) {
		t.Error("a scan is due at the wrong time")
	}
}
