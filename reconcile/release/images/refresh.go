package images

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file writes the digests of moved tags into a release.

// Ref is the image of one container of a deployed service.
type Ref struct {
	Service    string
	Container  string
	Image      string
	Platform   string
	PullPolicy string
	Digest     string // empty if the image has not been resolved
}

// Request asks for the digests that tags point to now.
type Request struct {
	Stack  string
	Images []Ref
	// Bases are those of [BaseRefs], with their current digests.
	Bases []Ref
	// IsCanary runs the canary or blue-green steps.
	IsCanary bool
	// IsRestart is set if the caller also restarts the services.
	IsRestart bool
}

// idleMessage returns the message of a result that has nothing else to report.
func (r Request) idleMessage() string {
	if r.IsRestart {
		return ""
	}
	return UpToDate
}

// UpToDate is the message of a refresh that has found nothing new.
const UpToDate = "all images are up to date"

// Result is what a refresh does. It has no changes if every image is up to date.
type Result struct {
	Changes state.Item
	Message string
	// Replaced lists the services that get new tasks, and Jobs those that run first. Policy must allow both.
	Replaced, Jobs []string
	// Covered lists the services whose tasks a restart can leave to the refresh.
	Covered []string
}

// Base returns the release whose tags a refresh resolves: the applied one, or the failed one after an automatic rollback
// of the whole stack.
func Base(v *state.View, s *state.Stack) state.Applied {
	if deployment.WentBack(*s) && deployment.HasRevertEntry(s) && v.Releases.Has(s.History[0].Release) {
		return state.Applied{Revision: s.History[0].Revision, Release: s.History[0].Release}
	}
	return *cmp.Or(s.Applied, &state.Applied{})
}

// Refs lists the images of a service, or of the whole stack if service is empty.
func Refs(v *state.View, stack, service string) (out []Ref) {
	s := lookup.Stack(v, stack)
	release := lookup.ReleaseByHash(v, Base(v, s).Release)
	for _, name := range release.Names() {
		hash := release.Services[name]
		for _, c := range v.ServiceSpec(hash).Containers {
			if isSelected := service == "" || service == name; isSelected && !c.IsBuilt() { // a build has no tag to resolve
				out = append(out, Ref{name, c.Name, c.Image, c.Platform, c.PullPolicy, PinOf(v, stack, hash, c.Name)})
			}
		}
	}
	return out
}

// Move returns the base release of a stack with the requested digests, and those among them that are new, as
// TAG@DIGEST. The result has no changes: the caller stores the release.
func Move(v *state.View, req Request) (next manifest.Stack, moved []string, r Result) {
	s := lookup.Stack(v, req.Stack)
	base := Base(v, s).Release
	stored, _ := v.Rendered(base)
	m := mover{
		v: v, stack: s, req: req, base: lookup.ReleaseByHash(v, base), next: Inherit(v, &stored), rolledBack: RolledBack(v, s),
	}
	for _, ref := range req.Images {
		m.add(ref)
	}
	m.joinWaitingServices()
	for _, name := range m.result.Replaced {
		m.rerunJobsOf(name)
		if !m.isInSteps(name) { // otherwise some tasks stay on the stable spec
			m.result.Covered = append(m.result.Covered, name)
		}
	}
	m.result.Message = cmp.Or(strings.Join(m.notes, "; "), m.req.idleMessage())
	for _, ref := range m.moved {
		moved = append(moved, ref.Image+"@"+ref.Digest)
	}
	return m.next, moved, m.result
}

// mover is one run of Move.
type mover struct {
	v          *state.View
	stack      *state.Stack
	req        Request
	base       *state.Release
	rolledBack []state.Refresh

	next   manifest.Stack
	moved  []Ref
	notes  []string
	result Result
}

func (m *mover) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(m.notes, note) {
		m.notes = append(m.notes, note)
	}
}

// edit returns a container of the next release that may be modified.
func (m *mover) edit(spec *manifest.Service, container string) *manifest.Container {
	spec.Containers = slices.Clone(spec.Containers)
	return spec.Container(container)
}

// digestOf returns the digest that a container of the next release has so far, or "" if its tag was never resolved.
func (m *mover) digestOf(service string, c *manifest.Container) string {
	hash := workingSpec(m.v, m.stack, service)
	if !isSameTag(m.v.ServiceSpec(hash).Container(c.Name), c) {
		hash = m.base.Services[service]
	}
	return cmp.Or(c.RefreshedDigest(), PinOf(m.v, m.stack.Name, hash, c.Name), CurrentDigest(m.v, m.stack.Name, service, c))
}

// add gives a container its digest, or notes why it does not.
func (m *mover) add(ref Ref) {
	spec := m.next.Service(ref.Service)
	if spec == nil || ref.Digest == "" {
		return
	}
	c := spec.Container(ref.Container)
	if c == nil || c.Image != ref.Image || !IsRefreshable(c) {
		return
	}
	name := m.stack.Name
	key := state.ServiceKey(name, ref.Service)
	old := m.digestOf(ref.Service, c)
	isRunning := ref.Digest == CurrentDigest(m.v, name, ref.Service, c) && ref.Digest == old
	hasFailedInGit := m.hasFailedInGit(spec)
	formerPath := writtenFormerPath(m.v, key)
	switch {
	case isRolledBack(m.rolledBack, ref.Image, ref.Digest) && !isRunning:
		m.notef("%s: %s is still at %s, which was rolled back; run `gitopsctl retry %s` to allow it again",
			key, ref.Image, ref.Digest, name)
	case ref.Digest == old && c.Digest != "" && !spec.Job() && m.isPending(ref.Service, c):
		m.notef("%s has yet to finish its rollout of %s (see `gitopsctl status %s`)", key, ref.Image, name)
	case ref.Digest == old:
	case formerPath != "":
		m.notef("%s keeps its images, because new tasks would delete what it has written to %s", key, formerPath)
	case hasFailedInGit && m.req.IsRestart:
		m.notef("%s keeps its images, because its change in Git was rolled back", key)
	case !hasFailedInGit && m.hasFailedAsAWhole():
		m.notef("%s keeps its images while %s is rolled back: push a fix, or run `gitopsctl retry %[2]s`", key, name)
	default:
		setDigest(spec, m.edit(spec, c.Name), ref.Digest)
		m.moved = append(m.moved, ref)
		m.notef("%s: %s changes from %s to %s%s", key, ref.Image, cmp.Or(old, "unresolved"), ref.Digest,
			m.describeSteps(spec, hasFailedInGit))
		if !spec.Job() && !slices.Contains(m.result.Replaced, spec.Name) {
			m.result.Replaced = append(m.result.Replaced, spec.Name)
		}
	}
}

// hasFailedInGit reports whether a spec of the next release has a change from Git that was rolled back.
func (m *mover) hasFailedInGit(spec *manifest.Service) bool {
	return !isSameInGit(spec, m.v.ServiceSpec(workingSpec(m.v, m.stack, spec.Name)))
}

// hasFailedAsAWhole reports whether the stack was rolled back from a commit. Only a new image of a service that the
// commit has changed can be its fix.
func (m *mover) hasFailedAsAWhole() bool {
	return deployment.WentBack(*m.stack) && !IsRenderingOf(m.v, &m.next, lookup.Release(m.v, m.stack.Applied))
}

// isPending reports whether a container has a refreshed digest that its service's stable spec lacks.
func (m *mover) isPending(service string, c *manifest.Container) bool {
	stable := lookup.Service(m.v, state.ServiceKey(m.stack.Name, service)).Stable
	return c.Digest != "" && c.Digest != PinOf(m.v, m.stack.Name, stable, c.Name)
}

// isInSteps reports whether a service is trying a version that has yet to get the traffic of all clients.
func (m *mover) isInSteps(service string) bool {
	svc := lookup.Service(m.v, state.ServiceKey(m.stack.Name, service))
	target := m.v.ServiceSpec(svc.Target)
	return rollout.Canary(*svc, target) && !svc.SkipsSteps && !deployment.HasSwitched(svc, target)
}

// describeSteps returns the end of the note about a new digest of a service.
func (m *mover) describeSteps(spec *manifest.Service, hasFailedInGit bool) string {
	switch {
	case hasFailedInGit:
		return ", which tries its rolled-back change again"
	case len(rollout.Steps(spec)) == 0 || m.req.IsCanary:
		return ""
	case m.isInSteps(spec.Name):
		return ", only in the version that is being tried"
	}
	return " WITHOUT its canary or blue-green steps, which `gitopsctl refresh --canary` runs"
}

// joinWaitingServices gives the newest digest of a tag to the services that still await jobs for an earlier one. The
// jobs run only with the newest.
func (m *mover) joinWaitingServices() {
	for _, ref := range slices.Clone(m.moved) {
		if !slices.Contains(m.result.Replaced, ref.Service) {
			continue
		}
		for i := range m.next.Services {
			spec := &m.next.Services[i]
			for _, c := range spec.Containers {
				isWaiting := m.isPending(spec.Name, &c) && len(awaitedJobs(m.v, m.base, spec.Name)) > 0
				if c.Image == ref.Image && c.Digest != ref.Digest && isWaiting {
					m.add(Ref{Service: spec.Name, Container: c.Name, Image: c.Image, Digest: ref.Digest})
				}
			}
		}
	}
}

// rerunJobsOf changes the jobs that a service awaits, unless their last run had the digests that they should have.
func (m *mover) rerunJobsOf(service string) {
	var due []string
	for _, name := range awaitedJobs(m.v, m.base, service) {
		job := m.next.Service(name)
		last := lastRun(m.v, m.stack.Name, lookup.Service(m.v, state.ServiceKey(m.stack.Name, name)))
		for _, c := range job.Containers {
			want := m.digestOf(name, &c)
			at := slices.IndexFunc(m.moved, func(ref Ref) bool { return ref.Image == c.Image })
			if at >= 0 {
				want = m.moved[at].Digest
			}
			ran := digestOfTask(m.v, &last, c.Name)
			switch isUnknown := ran == ""; {
			case !IsRefreshable(&c), isUnknown && at < 0:
			case ran != want:
				edited := m.edit(job, c.Name)
				edited.Digest = want
				edited.NextDigest = ""
				due = append(due, name)
			case want != m.digestOf(name, &c):
				setDigest(job, m.edit(job, c.Name), want)
			}
		}
	}
	if due = slices.Compact(due); len(due) > 0 {
		m.result.Jobs = append(m.result.Jobs, due...)
		m.notef("%s first waits for a run of %s", state.ServiceKey(m.stack.Name, service), state.ListSome(due))
	}
}

func writtenFormerPath(v *state.View, service string) (path string) {
	for _, t := range v.TasksOf(service) {
		path = cmp.Or(path, state.FormerPathOf(v, &t.Value))
	}
	return path
}
