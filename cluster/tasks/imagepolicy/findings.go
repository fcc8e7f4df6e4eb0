package imagepolicy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file derives everything that users see from the stored results. It does no I/O.

const (
	// results are written by the node that scanned, under [target.name].
	results state.Records[result] = "image-scan"
	// announced holds the sorted IDs that each service's events have named, by service key.
	announced state.Records[[]string] = "vulnerabilities"

	// eventPosition keeps these events apart from others with the same log time.
	eventPosition = 7000
	maxNamed      = 5 // findings in one message
)

func init() { state.Declare(results, announced) }

// target is an image to scan.
type target struct{ Ref, Digest, Platform string }

func (t target) name() string { return t.Digest + "/" + t.Platform }

// result is the outcome of the last attempt, with the findings of the last success.
type result struct {
	Settings string              `json:"settings"`
	Tried    time.Time           `json:"tried"` // wall time
	Error    string              `json:"error,omitempty"`
	Scanned  time.Time           `json:"scanned,omitzero"`
	Findings []api.Vulnerability `json:"findings,omitempty"`
	Omitted  int                 `json:"omitted,omitempty"`
}

// settingsOf identifies the settings that a result depends on.
func settingsOf(rule *policy.ScanRule) string {
	return fmt.Sprint(rule.Scanner, " ", rule.Report, " ", rule.Offline)
}

func (r result) isDue(rule *policy.ScanRule, now time.Time, retry time.Duration) bool {
	limit := rule.Interval.Std()
	if r.Error != "" {
		limit = min(limit, retry)
	}
	return now.Sub(r.Tried).Abs() >= limit
}

// latestResult returns the newest result of any node. A restricted worker's counts only if that node is named.
func latestResult(v *state.View, rule *policy.ScanRule, t target, named string) (latest result) {
	for id, node := range v.Nodes.All() {
		if node.Value.Restricted && id != named {
			continue
		}
		e, _ := results.OnNode(id).Get(v, t.name())
		if e.Value.Settings == settingsOf(rule) && e.Value.Tried.After(latest.Tried) {
			latest = e.Value
		}
	}
	return latest
}

func platformOf(v *state.View, node, requested string) string {
	e, _ := v.Nodes.Get(node)
	return cmp.Or(requested, e.Value.Platform)
}

// imageUse is an image that a service runs.
type imageUse struct {
	stack, service string
	target
	isBuilt bool
	scanner string // the node that scans and audits it
}

// runningImages lists the images of the running tasks, sorted by service.
func runningImages(v *state.View) []imageUse {
	uses, scanners := map[string]imageUse{}, map[string]string{}
	order := func(id string) string { // unrestricted nodes first
		node, _ := v.Nodes.Get(id)
		return fmt.Sprint(node.Value.Restricted, id)
	}
	for id, task := range v.Tasks.All() {
		t := &task.Value
		report, spec, node := v.Reports.Ref(id), v.Specs.Ref(t.Spec), v.Nodes.Ref(t.Node)
		if report == nil || spec == nil || node == nil || node.Value.Gone != nil || !report.Value.Running() {
			continue
		}
		for name, digest := range report.Value.Images {
			if c := spec.Value.Service.Container(name); c != nil {
				image := target{c.Image, digest, platformOf(v, t.Node, c.Platform)}
				uses[t.Key()+" "+image.name()] = imageUse{stack: t.Stack, service: t.Service, target: image, isBuilt: c.IsBuilt()}
				if other := scanners[image.name()]; other == "" || order(t.Node) < order(other) {
					scanners[image.name()] = t.Node
				}
			}
		}
	}
	var out []imageUse
	for _, key := range slices.Sorted(maps.Keys(uses)) {
		use := uses[key]
		use.scanner = scanners[use.name()]
		out = append(out, use)
	}
	return out
}

// scansOf returns the state of each running image, or nothing without a rule.
func scansOf(v *state.View, rule *policy.ScanRule, now time.Time) (scans []api.ImageScan) {
	if rule == nil {
		return nil
	}
	byImage := map[string]result{}
	for _, use := range runningImages(v) {
		r, isKnown := byImage[use.name()]
		if !isKnown {
			r = latestResult(v, rule, use.target, use.scanner)
			byImage[use.name()] = r
		}
		s := api.ImageScan{
			Stack: use.stack, Service: use.service, Image: use.Ref, Digest: use.Digest, Platform: use.Platform,
			Outcome: api.ScanPassed, Error: r.Error, Scanned: r.Scanned, Omitted: r.Omitted,
		}
		isVulnerable := r.Omitted > 0
		for _, f := range r.Findings {
			f.Exempt = rule.IsExempt(f.ID, use.stack, now)
			s.Findings, isVulnerable = append(s.Findings, f), isVulnerable || !f.Exempt
		}
		switch {
		case r.Error != "":
			s.Outcome = api.ScanFailed
		case isVulnerable:
			s.Outcome = api.ScanVulnerable
		case now.Sub(r.Scanned) > rule.Interval.Std()+scanTimeout: // never scanned, or overdue
			s.Outcome = api.ScanPending
		}
		scans = append(scans, s)
	}
	return scans
}

// judge applies the severity gate to a result.
func judge(rule *policy.ScanRule, image taskrun.GatedImage, r result, now time.Time) *taskrun.Refusal {
	if r.Error != "" {
		return refuse(catalog.ImageUnscanned, image, "could not be scanned: %s", r.Error)
	}
	isSevere := func(f api.Vulnerability) bool {
		return policy.SeverityRank(f.Severity) >= policy.SeverityRank(rule.Block)
	}
	blocking := slices.DeleteFunc(slices.Clone(r.Findings), func(f api.Vulnerability) bool {
		return !isSevere(f) || rule.IsExempt(f.ID, image.Stack, now)
	})
	switch {
	case len(blocking) > 0:
		return refuse(catalog.ImageVulnerable, image, "has %s; update it, or add an exemption to images.yaml", describe(blocking))
	case r.Omitted > 0 && (len(r.Findings) == 0 || isSevere(r.Findings[len(r.Findings)-1])):
		return refuse(catalog.ImageVulnerable, image, "has more than %d severe vulnerabilities; update it", maxFindings)
	}
	return nil
}

func describe(findings []api.Vulnerability) string {
	var names []string
	for _, f := range findings[:min(len(findings), maxNamed)] {
		names = append(names, fmt.Sprintf("%s (%s, %s)", f.ID, f.Severity, f.Package))
	}
	if more := len(findings) - maxNamed; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// announce returns one event for each service with findings that it did not have before, and the records of that.
func announce(v *state.View, rule *policy.ScanRule, now plan.Now) (items []state.Item) {
	byService := map[string][]api.ImageScan{}
	for _, s := range scansOf(v, rule, now.Wall) {
		key := state.ServiceKey(s.Stack, s.Service)
		byService[key] = append(byService[key], s)
	}
	for key, e := range announced.All(v) {
		if rule == nil || v.Services.Ref(key) == nil {
			items = append(items, state.Item{announced.Delete(key, e.Version)})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byService)) {
		known, _ := announced.Get(v, key)
		ids, news := findNew(known.Value, byService[key])
		if slices.Equal(ids, known.Value) || v.Services.Ref(key) == nil {
			continue
		}
		item, s := state.Item{announced.Put(key, known.Version, ids)}, byService[key][0]
		if len(news) > 0 {
			item = append(item, state.Set(state.EventKey(now.Log, eventPosition+len(items)), state.Event{
				Time: now.Wall.UTC(), Kind: api.EventSecurity, Stack: s.Stack, Service: s.Service,
				Reason: state.Reason{ID: catalog.ImageVulnerable, Message: "new vulnerabilities in " + key + ": " + describe(news)},
			}))
		}
		items = append(items, item)
	}
	return items
}

// findNew returns the sorted IDs to remember and the findings that are not among the known ones. An ID is forgotten
// only when every image of the service has been scanned without it.
func findNew(known []string, scans []api.ImageScan) (ids []string, news []api.Vulnerability) {
	current := map[string]bool{}
	for _, s := range scans {
		if s.Scanned.IsZero() {
			ids = slices.Clone(known)
		}
		for _, f := range s.Findings {
			if f.Exempt || current[f.ID] {
				continue
			}
			current[f.ID] = true
			if _, isKnown := slices.BinarySearch(known, f.ID); !isKnown {
				news = append(news, f)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(ids, maps.Keys(current))))), news
}
