package notify

import (
	"fmt"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// classNames are in the order of their bits.
var classNames = strings.Fields(`public waiting resumes node gate unplaced data refusal crash symptom no-answer step
	node-down fails hold rollout site expiry standing dependency news`)

// TestClassification records what follows from each ID, as a concern of each kind and severity.
func TestClassification(t *testing.T) {
	var text, traits strings.Builder
	unknown := classify("from-a.newer-node")
	fmt.Fprintf(&text, "# KIND SEVERITIES: RULE; NOTIFICATION\n\n## An unknown ID, and any that is not listed below\n%s\n",
		strings.Join(unknown, "\n"))
	var differences []string
	ids := map[string][]string{}
	for _, entry := range explain.All() {
		if entry.ID == "image" { // a problem of a file, which no feature reports
			continue
		}
		own := slices.DeleteFunc(classify(entry.ID), func(line string) bool { return slices.Contains(unknown, line) })
		difference := strings.Join(own, "\n")
		if difference != "" && ids[difference] == nil {
			differences = append(differences, difference)
		}
		ids[difference] = append(ids[difference], entry.ID)
		if line := describeTraits(catalog.Lookup(entry.ID)); line != "" {
			fmt.Fprintf(&traits, "%s: %s\n", entry.ID, line)
		}
	}
	for _, difference := range differences {
		fmt.Fprintf(&text, "\n## %s\n%s\n", strings.Join(ids[difference], "\n## "), difference)
	}
	golden.File(t, "testdata/classification.golden", text.String()+"\n# Traits\n\n"+traits.String(), *update)
}

// classify returns a line for each kind, and for each run of its severities with one result.
func classify(id string) (lines []string) {
	v := statetest.New().View()
	for _, kind := range []api.ConcernKind{
		api.ConcernNode, api.ConcernCluster, api.ConcernSource, api.ConcernService, api.ConcernDeployment,
		api.ConcernRollback, api.ConcernDrift, api.ConcernFeature,
	} {
		last, severities := "", ""
		for _, severity := range []api.Severity{api.SeverityInfo, api.SeverityWarning, api.SeverityError, api.SeverityCritical} {
			c := api.Concern{
				Kind: kind, Severity: severity, Reason: id, Subject: "SUBJECT", Stack: "STACK", Source: "SOURCE",
				Title: "TITLE", Cause: "CAUSE", Message: "MESSAGE", Occurrence: "OCCURRENCE",
			}
			result := describeClass(v, c)
			c.Since = time.Unix(1e9, 0)
			if dated := describeClass(v, c); dated != result {
				result += " | with a start: " + dated
			}
			if result == last {
				lines = lines[:len(lines)-1]
			} else {
				severities = ""
			}
			last = result
			severities += " " + string(severity)
			lines = append(lines, string(kind)+severities+": "+result)
		}
	}
	return lines
}

func describeClass(v *state.View, c api.Concern) string {
	rule := alerting.RuleOf(&c)
	fields := reflect.ValueOf(rule)
	if fields.FieldByName("isSilent").Bool() {
		return "silent"
	}
	when := "at once"
	if rule.IsDelayed {
		when = "delayed"
	}
	if rule.IsPause {
		when += ", each pause"
	}
	for _, inhibitor := range fields.FieldByName("inhibitedBy").Seq2() {
		when += " -" + path.Ext(runtime.FuncForPC(inhibitor.Pointer()).Name())[1:]
	}
	subject, p := problemOf(v, c)
	text := fmt.Sprintf("%s, clears in %s; %s %s, topic %s, fingerprint %q, recovery %q",
		when, rule.ClearFor, p.Kind, p.Severity, subject, p.Fingerprint, p.Recovery)
	return strings.NewReplacer("/"+c.Reason+"/", "/ID/", `"`+c.Reason+`"`, `"ID"`, shortHash(c.Message), c.Message).Replace(text)
}

func describeTraits(traits catalog.Row) string {
	words := []string{string(traits.Fault), string(traits.EndedBy)}
	for bit, name := range classNames {
		if traits.Is(1 << bit) {
			words = append(words, "+"+name)
		}
	}
	if next := traits.Next("STACK/SERVICE"); next != "" {
		words = append(words, "next: "+next)
	}
	return strings.TrimSpace(strings.Join(words, " "))
}
