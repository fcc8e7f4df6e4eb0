package oneoff

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Choose returns the version that an operation selects. Without a selection that is Git's, or the running one if Git's
// has not been admitted. If their images differ, either could harm data, and the user must select one.
//
// latest is the stack in the source's newest commit, or nil if that is unknown. The result is empty for a service that
// no release has.
func Choose(v *state.View, s *state.Stack, latest *manifest.Stack, op api.Operation) (decide.OneOffVersion, error) {
	running := runningVersion(v, s, op.Service)
	git := versionIn(v, state.Applied{Revision: s.Wanted.Revision, Release: s.Wanted.Release}, op.Service)
	key := state.ServiceKey(s.Name, op.Service)
	obstacle := findObstacle(v, s)
	switch {
	case op.Version == api.VersionRunning:
		return running, nil
	case obstacle != "":
		if op.Version == "" && keepsImage(v.FindSpec(running.Spec), latest) {
			return running, nil
		}
		return git, api.Conflictf("Git's version of %s cannot run, because %s; see `gitopsctl status %s`, "+
			"or add --revision running for the deployed version", key, obstacle, s.Name)
	case op.Version == api.VersionGit, running.Spec == "":
		return git, nil
	case git.Spec == "", git.Spec == running.Spec:
		return running, nil
	}
	inGit, inUse := v.ServiceSpec(git.Spec).Main(), v.ServiceSpec(running.Spec).Main()
	git.Digest = cmp.Or(git.DigestIn(v, s.Name), running.Digest)
	hasTagMoved := running.Digest != "" && git.Digest != running.Digest
	if !isSameImage(inGit, inUse) || hasTagMoved {
		return git, AskToChoose(key, inUse, inGit, running.Revision, git.Revision)
	}
	if s.Pinned != nil && !deployment.WentBack(*s) { // an operator has rejected Git's settings
		return running, nil
	}
	return git, nil
}

// AskToChoose returns the error that offers both versions of a service.
func AskToChoose(key string, inUse, inGit *manifest.Container, running, git manifest.Revision) error {
	err := api.Conflictf("%s runs %s from %s, but Git has %s from %s; add --revision git or --revision running",
		key, inUse.Image, running, inGit.Image, git)
	err.Names = []string{api.VersionGit, api.VersionRunning}
	return err
}

// findObstacle returns why Git's version of a stack has not passed policy and approvals, or "" if it has.
func findObstacle(v *state.View, s *state.Stack) string {
	source, _ := v.Sources.Get(s.Source)
	wasApplied := s.Applied.Release == s.Wanted.Release || slices.ContainsFunc(s.History, func(o state.Outcome) bool {
		return o.Release == s.Wanted.Release && (o.Revision == s.Wanted.Revision || deployment.WentBack(*s))
	})
	switch {
	case source.Value.Seen != source.Value.Accepted:
		return fmt.Sprintf("%s is not accepted", source.Value.Seen)
	case s.Wanted.Decision == state.DecisionFailed:
		return "the stack has errors"
	case s.Wanted.Decision != state.DecisionAccepted:
		return "the stack is blocked"
	case !wasApplied:
		return "its deployment has not begun"
	}
	return ""
}

func isSameImage(a, b *manifest.Container) bool {
	return a.Image == b.Image && a.BuildKey() == b.BuildKey()
}

// keepsImage reports whether Git is known to have no other image for a service.
func keepsImage(running *manifest.Service, latest *manifest.Stack) bool {
	if running == nil || latest == nil {
		return false
	}
	next := latest.Service(running.Name)
	return next == nil || isSameImage(next.Main(), running.Main())
}

func versionIn(v *state.View, at state.Applied, service string) decide.OneOffVersion {
	release, _ := v.Releases.Get(at.Release)
	return decide.OneOffVersion{Applied: at, Spec: release.Value.Services[service]}
}

// runningVersion returns the version of a service's oldest running task, or else the one that it would start with.
func runningVersion(v *state.View, s *state.Stack, service string) decide.OneOffVersion {
	key := state.ServiceKey(s.Name, service)
	var oldest state.Task
	for id, e := range v.TasksOf(key) {
		report, _ := v.Reports.Get(id)
		isRunning := e.Value.Desired == state.DesiredRun && report.Value.Running()
		if isRunning && (oldest.ID == "" || e.Value.Gen < oldest.Gen) {
			oldest = e.Value
		}
	}
	svc, _ := v.Services.Get(key)
	version := versionIn(v, *s.Applied, service)
	version.Spec = cmp.Or(oldest.Spec, svc.Value.Target, version.Spec)
	releases := []state.Applied{*s.Applied, *cmp.Or(s.Stable, s.Applied)}
	for _, o := range s.History {
		releases = append(releases, state.Applied{Revision: o.Revision, Release: o.Release})
	}
	hasSpec := func(at state.Applied) bool { return versionIn(v, at, service).Spec == version.Spec }
	if i := slices.IndexFunc(releases, hasSpec); i >= 0 {
		version.Applied = releases[i]
	}
	version.Digest = version.DigestIn(v, s.Name)
	return version
}

// DigestInUse returns the digest with which a service of the stack runs a container's image, or "". A tag that has
// moved since must not give a tool another version than its application.
func DigestInUse(v *state.View, stack string, c *manifest.Container) string {
	for _, e := range v.Services.Below(stack + "/") {
		spec := v.FindSpec(e.Value.Target)
		digest := decide.OneOffVersion{Spec: e.Value.Target}.DigestIn(v, stack)
		if digest != "" && isSameImage(spec.Main(), c) {
			return digest
		}
	}
	return ""
}

// MissingDependencies returns the services that a spec depends on, and that neither run nor have completed.
func MissingDependencies(v *state.View, stack string, spec *manifest.Service) (missing []string) {
	for _, dependency := range spec.DependsOn {
		isMet := dependency.Optional
		for id := range v.TasksOf(state.ServiceKey(stack, dependency.Service)) {
			report, _ := v.Reports.Get(id)
			isMet = isMet || report.Value.Running() || report.Value.Ready()
		}
		if !isMet {
			missing = append(missing, dependency.Service)
		}
	}
	return missing
}
