package deployment

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rejection says what becomes of an aborted or rolled-back update when the spec in Git changes again.
type Rejection int

// The kinds of rejections. A new replica count ends none, and new values end no abort.
const (
	RejectionEnds      Rejection = iota // the new spec is tried
	RejectionHadNoRoom                  // it is tried, because the count has failed
	RejectionStays
	RejectionScales // it stays, and the version that serves gets the new count
)

// RejectionOf returns what the applied release of a stack means for the rejected update of a service.
func RejectionOf(v *state.View, s *state.Stack, name string, svc *state.Service) Rejection {
	if svc.Bad == "" || s.Pinned != nil {
		return RejectionEnds
	}
	release := lookup.Release(v, s.Applied)
	want := release.Services[name]
	if want == "" || svc.Bad == want || PolicyDenial(s).ID != "" || svc.Along && len(RejectedServices(v, s)) == 0 {
		return RejectionEnds
	}
	rejected := v.ServiceSpec(svc.Bad)
	serving := v.ServiceSpec(svc.Target)
	next := v.ServiceSpec(want)
	if ChangeOf(serving, next)&NewDigests == 0 { // Git's spec drops a digest that was rolled back
		rejected = rejected.AsInGit()
		serving = serving.AsInGit()
		next = next.AsInGit()
	}
	hasNewCount, hasNewValues, hasOthers := classifyChanges(rejected, next)
	_, lacksValues, lacksOthers := classifyChanges(serving, next)
	isAborted := svc.Reason.ID == catalog.RolloutAborted || svc.BadReason.ID == catalog.RolloutAborted
	mayValuesFix := hasNewValues && !isAborted && !svc.Along
	keepsChange := lacksOthers || lacksValues && !hasNewValues
	switch {
	case hasOthers || !hasNewCount && !hasNewValues || mayValuesFix || !keepsChange || next.Job():
		return RejectionEnds
	case !hasNewCount:
		return RejectionStays
	case plan.IsUnschedulable(svc.BadReason) && rejected.Replicas != serving.Replicas:
		return RejectionHadNoRoom
	case wouldShare(v, s, svc, next):
		return RejectionStays
	}
	return RejectionScales
}

// RejectedServices returns those whose own update was aborted or rolled back, and stays out of the applied release.
func RejectedServices(v *state.View, s *state.Stack) (names []string) {
	for key, e := range v.Services.Below(s.Name + "/") {
		name, svc := key[len(s.Name)+1:], &e.Value
		if svc.Bad == "" || svc.Along {
			continue
		}
		if svc.Bad == lookup.Release(v, s.Applied).Services[name] || RejectionOf(v, s, name, svc) >= RejectionStays {
			names = append(names, name)
		}
	}
	return names
}

// classifyChanges reports whether two specs differ in their counts, their values, and anything else.
func classifyChanges(old, next *manifest.Service) (count, values, others bool) {
	_, fields := manifest.Compare(old, next)
	for _, field := range fields {
		switch {
		case IsCount(field):
			count = true
		case KindOf(field) == NewValues:
			values = true
		default:
			others = true
		}
	}
	return count, values, others || ChangeOf(old, next)&NewSettings != 0
}

// IsCount reports whether a changed field is the replica count, or one of its bounds.
func IsCount(field manifest.Change) bool {
	return field.Path == "replicas" || field.Path == "autoscale.min" || field.Path == "autoscale.max"
}

// wouldShare reports whether the count of next adds replicas to mounts or addresses that only the version that serves has.
func wouldShare(v *state.View, s *state.Stack, svc *state.Service, next *manifest.Service) bool {
	serving := v.ServiceSpec(svc.Target)
	declarations := &v.ReleaseOf(s, next.Name, svc.Target).Stack
	hasData := len(data.Stored(v, declarations, serving, data.ImageVolumes(v, state.ServiceKey(s.Name, next.Name)))) > 0
	_, fields := manifest.Compare(serving, next)
	isShared := func(c manifest.Change) bool {
		return strings.Contains(c.Path, ".mounts") || strings.HasPrefix(c.Path, "networks")
	}
	isAdded := data.MaxReplicas(next) > data.MaxReplicas(serving)
	return isAdded && (hasData || serving.FixedAddress()) && slices.ContainsFunc(fields, isShared)
}
