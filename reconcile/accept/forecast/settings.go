package forecast

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares the settings of a source and of its stacks, and warns about the guards that they loosen.

// ReasonLoosened is the warning of a step that loosens a guard.
const ReasonLoosened = "plan.loosened"

// actUnknown marks a step whose effect is not known, as the API does for secrets.
const actUnknown plan.Action = "unknown"

// reasonUncompared is the reason of such a step.
const reasonUncompared = "plan.uncompared"

const deletesVolumes = "pruning deletes volumes with their data"

// sourceSettingSteps describes the changes to the settings that act through no stack.
func sourceSettingSteps(v *state.View, in accept.Intake) []plan.Step {
	stored, isStored := accept.SourceSettings.Get(v, in.Source)
	isFirst := v.Sources.Ref(in.Source).Value.Accepted.Commit == "" // a record is then that of a former source
	switch {
	case isFirst, in.Bundle.SourceSettings == nil:
		return nil
	case !isStored:
		why := plan.Reasonf(reasonUncompared, "settings in gitops.yaml, such as prune, were not compared").
			Advise("review them yourself until a commit is accepted")
		return []plan.Step{{Action: actUnknown, Cause: plan.CauseRevision, Source: in.Source, Reason: why}}
	}
	step := plan.Step{
		Action: plan.ActUpdate, Cause: plan.CauseRevision, Source: in.Source, Revision: in.Bundle.Revision,
		Reason: plan.Reasonf(catalog.ReasonRevision, "settings in gitops.yaml; no task restarts"),
		Fields: manifest.CompareSettings(stored.Value, in.Bundle.SourceSettings),
	}
	if len(step.Fields) == 0 {
		return nil
	}
	for _, c := range step.Fields {
		if effect := describeLoosening(c); effect != "" {
			step.Warnings = append(step.Warnings, plan.Reasonf(ReasonLoosened, "Loosens %s: %s", c.Path, effect))
		}
	}
	return []plan.Step{step}
}

// unreviewedUpdate matches a rule for image updates that needs no review, or such a key of it, as PATH=VALUE.
var unreviewedUpdate = regexp.MustCompile(`^imageUpdates\..*(mode(=|":)"commit"|automerge(=|":)\[")`)

// describeLoosening returns what a changed setting of a source newly permits, or "".
func describeLoosening(c manifest.Change) string {
	before, _ := strconv.Atoi(c.Old) // zero unless the setting is a number
	after, _ := strconv.Atoi(c.New)
	switch {
	case c.Path == "prune.volumes" && c.New == "true":
		return deletesVolumes
	case c.Path == "prune.enabled" && c.New == "true":
		return "what is no longer in Git is removed"
	case c.Path == "prune.budget" && after > before:
		return "a revision may remove " + c.New + "% without approval"
	case c.Path == "changeBudget" && after > before:
		return "a revision may change " + c.New + "% without approval"
	case c.Path == "strictVariables" && c.Old == "true":
		return "stacks deploy with unset variables"
	case unreviewedUpdate.MatchString(c.Path + "=" + c.New):
		return "new images deploy without a review"
	}
	return ""
}

// followsServices matches the fields of a stack that the steps of its services already explain.
var followsServices = regexp.MustCompile(`^((networks|volumes)(\[[^]]*\])?$|` +
	`(secrets|hasBackups|hasStandby|charts|mainContainers|clusterIPs|claims|node|clusterWide|project|waveNodes)\b)`)

// stackSettingSteps describes changes to networks, volumes and stack settings.
func stackSettingSteps(before, after *state.View, s plan.Step, hasServiceSteps bool) []plan.Step {
	was := before.AppliedRelease(&before.Stacks.Ref(s.Stack).Value)
	next := after.AppliedRelease(&after.Stacks.Ref(s.Stack).Value)
	if was == nil || next == nil {
		return nil
	}
	step := stepLike(s, plan.ActUpdate, plan.CauseRevision, plan.Reasonf(catalog.ReasonRevision, "no task restarts"))
	step.Fields = manifest.Fields(manifest.Canonical(was.Stack), manifest.Canonical(next.Stack))
	if hasServiceSteps {
		step.Reason.Message = "settings of the stack"
		step.Fields = slices.DeleteFunc(step.Fields, func(c manifest.Change) bool {
			return followsServices.MatchString(c.Path)
		})
	}
	if len(step.Fields) == 0 {
		return nil
	}
	arePruned := func(v *state.View, release *state.Release) bool {
		source, _ := v.Sources.Get(s.Source)
		return volumes.ArePruned(*release, source.Value.PruneVolumes)
	}
	guards := stackGuards(&was.Stack, &next.Stack)
	guards["pruneVolumes"] = guard{arePruned(after, next) && !arePruned(before, was), deletesVolumes}
	for _, c := range step.Fields {
		if g := guards[c.Key()]; g.isLoosened {
			key := strings.TrimSuffix(c.Key(), "Off") // as it is written
			step.Warnings = append(step.Warnings, plan.Reasonf(ReasonLoosened, "Loosens %s of %s: %s", key, s.Stack, g.effect))
		}
	}
	step.Warnings = slices.Compact(step.Warnings)
	return []plan.Step{step}
}

// guard says whether the change of a field loosens it, and to what effect.
type guard struct {
	isLoosened bool
	effect     string
}

// stackGuards returns the guards of a stack by field.
func stackGuards(was, next *manifest.Stack) map[string]guard {
	ignoresMore := slices.ContainsFunc(next.IgnoreDrift, func(f string) bool { return !slices.Contains(was.IgnoreDrift, f) })
	isLowerLevel := was.Policy == "enforce" || was.Policy == "warn" && next.Policy != "enforce"
	return map[string]guard{
		"approval":    {was.Approval, "changes deploy without approval"},
		"pruneOff":    {was.PruneOff, "what is no longer in Git is removed"},
		"policy":      {isLowerLevel, "the level is " + cmp.Or(next.Policy, "only the operator's")},
		"quota":       {!next.Quota.IsWithin(was.Quota), "the stack may grow further"},
		"drift":       {next.Drift == manifest.DriftReport, "drift is no longer corrected"},
		"ignoreDrift": {ignoresMore, "more drift is ignored"},
		"windows":     {mayOpenWindow(was.Windows, next.Windows), "changes may start at other times"},
	}
}

// mayOpenWindow reports whether the next windows are not known to be at least as strict.
func mayOpenWindow(was, next []manifest.Window) bool {
	allows := func(w manifest.Window) bool { return !w.Deny }
	dropsDenial := slices.ContainsFunc(was, func(w manifest.Window) bool { return w.Deny && !slices.Contains(next, w) })
	addsTime := !slices.ContainsFunc(next, allows) ||
		slices.ContainsFunc(next, func(w manifest.Window) bool { return allows(w) && !slices.Contains(was, w) })
	return dropsDenial || slices.ContainsFunc(was, allows) && addsTime
}
