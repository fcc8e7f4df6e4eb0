package report

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of the warnings at the top of a plan. No other risk displaces a loss.
const (
	maxLosses = 100
	maxRisks  = 20
)

const deletionPrefix = "Deletes volume "

// headlinedWarnings are the warnings of steps that are risks as they stand.
var headlinedWarnings = []string{"plan.loosened", catalog.NodeOvercommitted, api.ReasonImageChanged}

// risk is something in a plan that needs a decision before it is merged.
type risk struct{ text, next string }

// risks lists the warnings at the top of a plan.
func risks(p api.Preview) []risk { return append(losses(p), otherRisks(p)...) }

// losses lists what clients lose.
func losses(p api.Preview) (all []risk) {
	for _, s := range p.Steps {
		if s.Reason.ID == catalog.PortTakeover {
			cause, _ := api.SplitReason(s.Reason)
			all = append(all, risk{text: "Clients: " + cause})
		}
		for _, warning := range s.Warnings {
			if warning.ID == forecast.ReasonLoss {
				all = append(all, risk{text: "Clients: " + warning.Message})
			}
		}
	}
	if more := len(all) - maxLosses; more > 0 {
		all = append(all[:maxLosses], risk{fmt.Sprintf("Clients: %d more losses", more), "run `gitopsctl plan -o json` for all"})
	}
	return all
}

// otherRisks lists the data that a plan deletes, what will fail, what starts without its data and what stays down.
func otherRisks(p api.Preview) []risk {
	var deleted, removals, failing, loosened, empty, down []risk
	add := func(list *[]risk, text string) { *list = append(*list, risk{text: text}) }
	for _, text := range missingImages(p) {
		add(&failing, text)
	}
	for _, problem := range p.Problems {
		if lacksValue(p, problem) || lacksFile(p, problem) {
			what, next := api.SplitAdvice(problem.Message)
			failing = append(failing, risk{api.Location(problem) + ": " + what, next})
		}
		if problem.Rule == catalog.SourceUnsigned {
			add(&failing, "The merge would lack a trusted signature")
		}
		if problem.Rule == api.RulePolicyLimits {
			add(&down, problem.Message)
		}
	}
	removed := map[string]bool{} // stacks
	for _, s := range p.Steps {
		switch {
		case s.Action == plan.ActRemove && s.Volume != "":
			add(&deleted, deletionPrefix+s.Volume+" and its data")
		case s.Action == plan.ActRemove && s.Service == "":
			removed[s.Stack] = true
			add(&removals, "Removes stack "+s.Stack)
		case s.Action == plan.ActRemove && !removed[s.Stack]:
			add(&down, "Removes service "+subject(s))
		case s.Action == plan.ActBlock && p.IsPolicy:
			add(&failing, "Blocks stack "+s.Stack+" of source "+s.Source)
		case s.Action == plan.ActRefuse && s.Reason.ID == catalog.PlacementDataNotMoved:
			add(&failing, "The new version of "+subject(s)+" waits until you move its data; what runs now keeps running")
		case s.Action == plan.ActRefuse:
			add(&failing, "Cannot start "+s.Stack+"/"+s.Service)
		case s.Action == plan.ActStop:
			add(&down, "Stops "+subject(s))
		}
		for _, warning := range s.Warnings {
			if warning.ID == forecast.ReasonDowntime && !isPause(s, warning) {
				add(&down, "Downtime: "+warning.Message)
			}
			if slices.Contains(headlinedWarnings, warning.ID) {
				add(&loosened, warning.Message)
			}
			if warning.ID == catalog.FilesReplaced || warning.ID == catalog.FilesLeftBehind { // the step names them
				add(&empty, "Files that "+subject(s)+" wrote may be missing from its new tasks")
			}
		}
	}
	mayReplaceData := len(deleted) > 0 || abandonsData(p) // otherwise it is only new, and empty as expected
	for _, d := range p.Data {
		switch {
		case !d.StartsEmpty() || !mayReplaceData:
		case d.Kind == string(manifest.MountVolume):
			add(&empty, "Volume "+d.Name+" "+d.Message)
		default:
			add(&empty, "Directory "+d.Name+" "+d.Message)
		}
	}
	all := slices.Compact(slices.Concat(deleted, failing, empty, removals, loosened, down))
	if len(all) > maxRisks { // a removal must not be among those that are only counted
		all = slices.Compact(slices.Concat(deleted, removals, failing, empty, loosened, down))
	}
	if more := len(all) - maxRisks; more > 0 {
		all = append(all[:maxRisks], risk{text: fmt.Sprintf("And %d more", more)})
	}
	return all
}

// abandonsData reports whether a plan leaves data behind, or starts a service without the data that it had.
func abandonsData(p api.Preview) bool {
	isOld := func(d api.DataNote) bool { return !d.StartsEmpty() || d.Kind == "path" }
	return slices.ContainsFunc(p.Data, isOld) || slices.ContainsFunc(p.Steps, func(s plan.Step) bool {
		return s.Reason.ID == catalog.DataStartsEmpty || s.Reason.ID == catalog.StackRenamed
	})
}

// lacksValue reports whether a problem is an unset variable or secret of a stack that the plan deploys.
func lacksValue(p api.Preview, problem manifest.Problem) bool {
	isUnset := problem.Rule == api.RuleVariableUnset || problem.Rule == "secret-unset"
	return isUnset && problem.Severity == manifest.Warn &&
		slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return s.Stack == problem.Stack && s.Changes() })
}

// lacksFile reports whether a problem is a mounted file that is not in Git, and for which the plan creates a directory.
func lacksFile(p api.Preview, problem manifest.Problem) bool {
	return problem.Rule == "data-like-file" && slices.ContainsFunc(p.Data, func(d api.DataNote) bool {
		return d.Stack == problem.Stack && d.StartsEmpty() && d.Kind == string(manifest.MountData) && path.Ext(d.Name) != ""
	})
}

// otherProblems returns the problems of a plan that are not among its risks.
func otherProblems(p api.Preview) []manifest.Problem {
	if len(otherRisks(p)) > maxRisks { // not all are shown
		return p.Problems
	}
	return slices.DeleteFunc(slices.Clone(p.Problems), func(q manifest.Problem) bool {
		return lacksValue(p, q) || lacksFile(p, q) || q.Rule == api.RulePolicyLimits || isHeadCommit(q)
	})
}

const pauseNote = "down until its new tasks are ready"

// describePause returns a note if a step takes a service down only while it replaces its tasks. That is usual for a
// single replica, and so no risk.
func describePause(s plan.Step) string {
	i := slices.IndexFunc(s.Warnings, func(w state.Reason) bool { return isPause(s, w) })
	if i < 0 {
		return ""
	}
	note := pauseNote
	if s.ClientsWait {
		note = "new connections wait until its new task is ready"
	}
	if len(s.Joined) > 0 {
		note = strings.NewReplacer("its new tasks are", state.ListSome(s.Joined)+" is", "its new task", state.ListSome(s.Joined)).Replace(note)
	} else if s.LastDown > 0 {
		note += ", last time for " + s.LastDown.String()
	}
	for _, detail := range []string{s.Warnings[i].Cause.Summary, s.Warnings[i].Next} {
		if detail != "" {
			note += "; " + detail
		}
	}
	return note
}

// isPause reports whether a warning of the step is about such a pause, and involves no other service.
func isPause(s plan.Step, w state.Reason) bool {
	return s.Action == plan.ActReplace && w.ID == forecast.ReasonDowntime && w.Cause.Service == ""
}

// missingImages lists the services that cannot start for lack of an image.
func missingImages(p api.Preview) (out []string) {
	for _, s := range p.Steps {
		for _, warning := range s.Warnings {
			if warning.ID == api.ReasonImageMissing && !isAwaited(warning) {
				out = append(out, "Cannot start "+subject(s)+": "+warning.Message)
			}
		}
	}
	return out
}

// Headline is [Verdict] after the plan's worst risk, if it has one. It may name a stack, service or volume.
func Headline(p api.Preview) string {
	all := risks(p)
	if len(all) == 0 {
		return Verdict(p)
	}
	worst := max(0, slices.IndexFunc(all, func(r risk) bool { return strings.HasPrefix(r.text, deletionPrefix) }))
	return fmt.Sprintf("Warning: %.200s. %s", CleanLine(all[worst].text), Verdict(p))
}

// WithoutRisk reduces a [Headline] to its [Verdict].
func WithoutRisk(headline string) string {
	return headline[max(strings.LastIndex(headline, "Verdict: "), 0):]
}

// otherWarnings returns the warnings of a step that are not among the risks.
func otherWarnings(s plan.Step) []state.Reason {
	return slices.DeleteFunc(slices.Clone(s.Warnings), func(w state.Reason) bool {
		return w.ID == forecast.ReasonDowntime || w.ID == forecast.ReasonLoss || w.ID == api.ReasonImageMissing ||
			slices.Contains(headlinedWarnings, w.ID)
	})
}
