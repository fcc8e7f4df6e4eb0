package imagepolicy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	scanTimeout = 15 * time.Minute
	maxReport   = 256 << 20 // bytes
	maxFindings = 400       // per image, which keeps a result within one log entry
	maxField    = 64        // characters
)

// runScanner scans the node's copy of an image, so it also works for built and imported ones.
// Only one may run at a time.
func (g *gate) runScanner(ctx context.Context, rule *policy.ScanRule, t target) ([]api.Vulnerability, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	dir := filepath.Join(g.cfg.Dir, "scan")
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	export := func() error {
		return g.cfg.Runtime.ExportLayout(ctx, t.Ref, t.Digest, t.Platform, filepath.Join(dir, "image"))
	}
	err := export()
	if errors.Is(err, runtime.ErrNotFound) { // the leader checks a refresh before any node has pulled
		name, _, _ := strings.Cut(t.Ref, "@")
		if _, err = g.Worker.FetchImage(ctx, name+"@"+t.Digest, t.Platform, manifest.PullAlways); err == nil {
			err = export()
		}
	}
	if err != nil {
		return nil, err
	}
	report, err := os.Create(filepath.Join(dir, "report.json"))
	if err != nil {
		return nil, err
	}
	defer report.Close()
	args, env := scannerCommand(rule, filepath.Join(g.cfg.Dir, "cache"))
	if err := runProgram(ctx, dir, append(env, "TMPDIR="+dir), report, rule.Scanner, args...); err != nil {
		return nil, err
	}
	return parseReport(rule, io.NewSectionReader(report, 0, maxReport))
}

// scannerCommand returns the arguments and variables that scan the OCI layout in ./image.
func scannerCommand(rule *policy.ScanRule, cache string) (args, env []string) {
	env = []string{"XDG_CACHE_HOME=" + cache}
	if rule.Scanner == "grype" {
		return []string{"oci-dir:image", "--output=json", "--by-cve"},
			append(env, "GRYPE_CHECK_FOR_APP_UPDATE=false", fmt.Sprint("GRYPE_DB_AUTO_UPDATE=", !rule.Offline))
	}
	args = []string{
		"image", "--input=image", "--format=json", "--scanners=vuln", "--quiet", "--skip-version-check",
		"--disable-telemetry", "--timeout=" + scanTimeout.String(),
	}
	if rule.Offline {
		args = append(args, "--skip-db-update", "--skip-java-db-update", "--offline-scan")
	}
	return args, env
}

// scanReport has the fields of both scanners' reports that are used.
type scanReport struct {
	Matches *[]struct { // Grype
		Vulnerability struct {
			ID, Severity string
			Fix          struct{ Versions []string }
		}
		Artifact struct{ Name, Version string }
	}
	SchemaVersion int // Trivy
	Results       []struct {
		Vulnerabilities []struct{ VulnerabilityID, Severity, PkgName, InstalledVersion, FixedVersion string }
	}
}

// parseReport returns one finding for each ID at or above the reported severity, the most severe first.
func parseReport(rule *policy.ScanRule, from io.Reader) ([]api.Vulnerability, error) {
	var report scanReport
	if err := json.NewDecoder(from).Decode(&report); err != nil {
		return nil, fmt.Errorf("the report of %s is invalid or exceeds %d MiB: %w", rule.Scanner, maxReport>>20, err)
	}
	byID := map[string]api.Vulnerability{}
	add := func(id, severity, pkg, fixedIn string) {
		id, severity = oneLine(id, maxField), oneLine(strings.ToLower(severity), maxField)
		old, isKnown := byID[id]
		rank := policy.SeverityRank(severity)
		if rank >= policy.SeverityRank(rule.Report) && (!isKnown || rank > policy.SeverityRank(old.Severity)) {
			byID[id] = api.Vulnerability{
				ID: id, Severity: severity, Package: oneLine(pkg, maxField), FixedIn: oneLine(fixedIn, maxField),
			}
		}
	}
	switch {
	case rule.Scanner == "grype" && report.Matches != nil:
		for _, m := range *report.Matches {
			v := m.Vulnerability
			add(v.ID, v.Severity, m.Artifact.Name+" "+m.Artifact.Version, strings.Join(v.Fix.Versions, ", "))
		}
	case rule.Scanner == "trivy" && report.SchemaVersion == 2:
		for _, result := range report.Results {
			for _, v := range result.Vulnerabilities {
				add(v.VulnerabilityID, v.Severity, v.PkgName+" "+v.InstalledVersion, v.FixedVersion)
			}
		}
	default:
		return nil, fmt.Errorf("the report of %s has an unknown format", rule.Scanner)
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b api.Vulnerability) int {
		return cmp.Or(policy.SeverityRank(b.Severity)-policy.SeverityRank(a.Severity), cmp.Compare(a.ID, b.ID))
	}), nil
}
