package status

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// UpdatePhase says what has become of an [Update].
type UpdatePhase string

// The phases of an update.
const (
	UpdateUndone    UpdatePhase = "undone"    // the service is back on its last working version, or on its way there
	UpdateMigrating UpdatePhase = "migrating" // it is overdue, but has not crashed and may be migrating data
	UpdateOpen      UpdatePhase = "open"      // its deployment is in progress or has stalled
	UpdateCrashed   UpdatePhase = "crashed"   // soon after its deployment
)

// Update is the change of a service from its last working version.
type Update struct {
	Service  string            `json:"service"`
	Phase    UpdatePhase       `json:"phase"`
	From     string            `json:"from"` // the images are the same if something else has changed
	To       string            `json:"to"`
	Revision manifest.Revision `json:"revision"` // that has brought it
	// Joined is the container with those images, unless that is the main one.
	Joined string `json:"joined,omitempty"`
	// FromDigest and ToDigest are set if the same tag has got another digest.
	FromDigest string `json:"fromDigest,omitempty"`
	ToDigest   string `json:"toDigest,omitempty"`
	// Back is the commit that a rollback must name, because later ones have been deployed since.
	Back string `json:"back,omitempty"`
	// Checkpoint is when the copy was taken that `rollback --with-data` would restore, or zero without a complete one.
	Checkpoint time.Time `json:"checkpoint,omitzero"`
	// OtherWriters describes the programs outside the stack whose writes that would set aside too.
	OtherWriters string `json:"otherWriters,omitempty"`
	// Callers names the stack's services that need this one, directly or through others. It is set only with a Checkpoint.
	Callers []string `json:"callers,omitempty"`
	// OtherClients names, likewise, those that need a service which this one needs, such as its database.
	OtherClients []string `json:"otherClients,omitempty"`
	// Lacks says why that command needs --partial. Checkpoint is then zero.
	Lacks []string `json:"lacks,omitempty"`
}

func findUpdates(v *state.View, s *state.Stack, rel *state.Release) (all []Update) {
	for _, name := range rel.Names() {
		key := state.ServiceKey(s.Name, name)
		svc := lookup.Service(v, key)
		u := Update{Service: name, Revision: svc.Revision}
		var from, to string
		u.Phase, from, to = classifyUpdate(v, s, key, svc)
		old, next := v.FindSpec(from), v.FindSpec(to)
		if from == to || old == nil || next == nil || next.Job() {
			continue
		}
		u.addImages(v, s.Name, from, to)
		if isInnocent := u.Phase != UpdateUndone && u.ToDigest == "" && manifest.RunsAlike(old, next); isInnocent {
			continue
		}
		switch {
		case svc.Bad != "":
			u.Revision = svc.BadRevision
		case u.Phase == UpdateUndone:
			u.Revision = s.History[0].Revision
		case u.Revision != s.Outcome.Revision:
			u.Back = lastCommitWith(v, s, name, from)
		}
		u.Revision = firstRevisionWith(v, s, name, to, u.Revision)
		if u.From != u.To || u.ToDigest != "" {
			u.addCheckpoint(v, s.Name, old, v.ServiceSpec(svc.Target))
		}
		if !u.Checkpoint.IsZero() && !migration.KeepsDataInMemory(v, key) { // a site may take orders without its cache
			u.addClients(v, s.Name, rel)
		}
		all = append(all, u)
	}
	return all
}

func (u *Update) addClients(v *state.View, stack string, rel *state.Release) {
	needs := NeededServices(v)
	key := state.ServiceKey(stack, u.Service)
	own := needs(key)
	isShared := func(needed string) bool { return slices.Contains(own, needed) }
	for _, name := range rel.Names() {
		switch needed := needs(state.ServiceKey(stack, name)); {
		case name == u.Service:
		case slices.Contains(needed, key):
			u.Callers = append(u.Callers, name)
		case slices.ContainsFunc(needed, isShared):
			u.OtherClients = append(u.OtherClients, name)
		}
	}
}

// addCheckpoint names the checkpoint or snapshot that a rollback of the update would restore.
func (u *Update) addCheckpoint(v *state.View, stack string, old, current *manifest.Service) {
	plan, isPossible := migration.FindDataRollback(v, stack, u.Back, old, current, checkpoint.DescribeRollback)
	if !isPossible {
		return
	}
	u.Back = plan.Revision
	u.OtherWriters = plan.Others
	u.Lacks = plan.Lacks
	if len(plan.Lacks) == 0 {
		u.Checkpoint = plan.Time
	}
}

// classifyUpdate returns the specs before and after the latest change of a service that is not known to work.
func classifyUpdate(v *state.View, s *state.Stack, key string, svc *state.Service) (phase UpdatePhase, from, to string) {
	name := key[len(s.Name)+1:]
	isOpen := s.Outcome.Kind == "" || s.Outcome.Kind == state.Stalled
	switch {
	case svc.Bad != "":
		return UpdateUndone, svc.Target, svc.Bad
	case deployment.WentBack(*s) && deployment.HasRevertEntry(s):
		return UpdateUndone, change.StableSpec(v, s, name), lookup.ReleaseByHash(v, s.History[0].Release).Services[name]
	case isOverdueMigration(v, key, svc):
		return UpdateMigrating, svc.Stable, svc.Target
	case svc.Stable != svc.Target:
		return UpdateOpen, svc.Stable, svc.Target
	case isOpen && change.StableSpec(v, s, name) != svc.Target:
		return UpdateOpen, change.StableSpec(v, s, name), svc.Target
	case probation.HasCrashed(v, key, svc):
		return UpdateCrashed, svc.Probation.Worked, svc.Target
	case s.Outcome.Kind == state.Stalled && len(s.History) > 0 && s.History[0].Kind != state.Deployed:
		return UpdateUndone, svc.Target, lookup.ReleaseByHash(v, s.History[0].Release).Services[name]
	}
	return "", "", ""
}

// isOverdueMigration reports whether an update has stalled or is reported as down, while its task has neither become ready
// nor crashed. A program that keeps failing under a supervisor looks the same, so only its log can tell.
func isOverdueMigration(v *state.View, key string, svc *state.Service) bool {
	if svc.Step == state.StepPaused {
		return svc.Reason.ID == catalog.RolloutMigrating && !probation.HasCrashed(v, key, svc)
	}
	hasCrashed := func(t rollout.Task) bool { return t.Spec == svc.Target && rollout.HasCrashed(&t.Report) }
	isOverdue := svc.Down.ID == catalog.ServiceDown && svc.Stable != svc.Target
	return isOverdue && migration.MigratedSince(v, key, svc.Stable) != "" && !slices.ContainsFunc(deployment.TasksOf(v, key), hasCrashed)
}

// addImages names those of the first container whose image differs between two specs, or else those of the main one.
func (u *Update) addImages(v *state.View, stack, from, to string) {
	old := v.ServiceSpec(from)
	next := v.ServiceSpec(to)
	u.From = old.Main().Image
	u.To = next.Main().Image
	for i := range next.Containers {
		c := &next.Containers[i]
		was := old.Container(c.Name)
		if was == nil {
			continue
		}
		ran := images.PinOf(v, stack, from, c.Name)
		digest := images.PinOf(v, stack, to, c.Name)
		hasTagMoved := was.Image == c.Image && ran != "" && digest != "" && ran != digest
		if hasTagMoved {
			u.FromDigest = ran
			u.ToDigest = digest
		}
		if hasTagMoved || was.Image != c.Image {
			u.From = was.Image
			u.To = c.Image
			if i > 0 && !next.IsPod() {
				u.Joined = c.Name
			}
			return
		}
	}
	if len(next.Containers) < 2 || next.IsPod() {
		return
	}
	if changed, _ := manifest.ReplacedContainers(old, next); len(changed) == 1 && changed[0] != next.Main().Name {
		u.Joined, u.From, u.To = changed[0], next.Container(changed[0]).Image, next.Container(changed[0]).Image
	}
}

// lastCommitWith names the newest deployment that has run a service with a spec, or "".
func lastCommitWith(v *state.View, s *state.Stack, service, spec string) string {
	at := slices.IndexFunc(s.History, func(o state.Outcome) bool {
		return lookup.ReleaseByHash(v, o.WorkingRelease()).Services[service] == spec
	})
	if at < 0 {
		return ""
	}
	return deployment.RevisionName(s, state.Applied{Revision: s.History[at].Revision, Release: s.History[at].WorkingRelease()})
}

// firstRevisionWith returns the revision that brought a spec, if later ones have only tried it again.
func firstRevisionWith(v *state.View, s *state.Stack, service, spec string, latest manifest.Revision) manifest.Revision {
	for _, o := range s.History {
		hasSpec := lookup.ReleaseByHash(v, o.Release).Services[service] == spec
		if hasSpec && o.Kind == state.RolledBack {
			latest = o.Revision
		} else if !hasSpec && !isRepeated(s, o) {
			break
		}
	}
	return latest
}

// isRepeated reports whether an entry of the history is a user's rollback to an earlier one.
func isRepeated(s *state.Stack, o state.Outcome) bool {
	return slices.ContainsFunc(s.History, func(e state.Outcome) bool { return e.Revision == o.Revision && e.Started.Before(o.Started) })
}
