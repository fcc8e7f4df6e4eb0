package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxRisks limits the warnings at the top of a plan.
const maxRisks = 20

// risks lists what a plan destroys, cannot pull, starts empty or takes down, worst first.
func risks(p api.Preview) []string {
	var deleted, empty, down []string
	removed := map[string]bool{} // stacks
	for _, s := range p.Steps {
		switch {
		case s.Action == reconcile.ActRemove && s.Volume != "":
			deleted = append(deleted, "Deletes volume "+s.Volume+" and its data")
		case s.Action == reconcile.ActRemove && s.Service == "":
			removed[s.Stack] = true
			down = append(down, "Removes stack "+s.Stack)
		case s.Action == reconcile.ActRemove && !removed[s.Stack]:
			down = append(down, "Removes service "+subject(s))
		case s.Action == reconcile.ActRefuse:
			down = append(down, "Cannot start "+s.Stack+"/"+s.Service+": it is unschedulable")
		case s.Action == reconcile.ActStop:
			down = append(down, "Stops "+subject(s))
		}
		for _, warning := range s.Warnings {
			if warning.ID == reconcile.ReasonDowntime {
				down = append(down, "Downtime: "+warning.Message)
			}
		}
	}
	for _, d := range p.Data {
		switch {
		case !d.StartsEmpty():
		case d.Kind == string(manifest.MountVolume):
			empty = append(empty, "Volume "+d.Name+" "+d.Message)
		default:
			empty = append(empty, "Directory "+d.Name+" "+d.Message)
		}
	}
	all := slices.Compact(slices.Concat(deleted, missingImages(p), empty, down))
	if more := len(all) - maxRisks; more > 0 {
		all = append(all[:maxRisks], fmt.Sprintf("And %d more", more))
	}
	return all
}

// missingImages lists the services that cannot start for lack of an image.
func missingImages(p api.Preview) (out []string) {
	for _, s := range p.Steps {
		for _, warning := range s.Warnings {
			if warning.ID == api.ReasonImageMissing {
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
	return fmt.Sprintf("Warning: %.200s. %s", CleanLine(all[0]), Verdict(p))
}

// WithoutRisk reduces a [Headline] to its [Verdict].
func WithoutRisk(headline string) string {
	return headline[max(strings.LastIndex(headline, "Verdict: "), 0):]
}

// otherWarnings returns the warnings of a step that are not among the risks.
func otherWarnings(s reconcile.Step) []state.Reason {
	return slices.DeleteFunc(slices.Clone(s.Warnings), func(w state.Reason) bool {
		return w.ID == reconcile.ReasonDowntime || w.ID == api.ReasonImageMissing
	})
}
