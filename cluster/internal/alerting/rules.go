// Package alerting decides whether a concern is worth a message: how long it must last, what inhibits it, and what
// shows that it has ended. It is pure, and changes nothing that `status` reports. Package notify keeps the timers.
package alerting

import (
	"path"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/verdict"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonFlapping is given for a service that keeps failing, each time too briefly for an alert.
const ReasonFlapping = "service.flapping"

// MinBlips is how many such failures within an hour are a warning.
const MinBlips = 3

// How long a problem must be absent before it has ended.
const (
	MinClearFor = 10 * time.Second
	MaxGap      = time.Minute
)

// Rule says when the concerns of a class are sent.
type Rule struct {
	// IsDelayed is set if a concern must last for the delay of the destination.
	IsDelayed bool
	// ClearFor is how long it must be absent before its recovery is sent.
	ClearFor time.Duration
	// IsPause is set if each one is sent, whatever the group window. A user ends it, so only programs get a recovery.
	IsPause bool

	isSilent    bool
	inhibitedBy []inhibitor
}

var (
	silent  = Rule{isSilent: true}
	pause   = Rule{ClearFor: MinClearFor, IsPause: true}
	hold    = Rule{ClearFor: MinClearFor}
	urgent  = Rule{ClearFor: MaxGap}
	symptom = delayed(startingNode, silentNode, restartedDependency, stoppedDependency)
)

func delayed(by ...inhibitor) Rule { return Rule{IsDelayed: true, ClearFor: MaxGap, inhibitedBy: by} }

// classes gives each concern its rule. The first that applies decides. Besides the inhibitors of its rule, a concern
// is inhibited by its cause.
var classes = []struct {
	name    string
	applies func(*api.Concern) bool
	rule    Rule
}{
	{"sent as an event", hasKind(api.ConcernRollback, api.ConcernDrift), silent},
	{"becomes another concern", hasReason(api.ReasonRoutePending, "node.agent-stopped"), silent},
	{"failed delivery", hasReason("notify.failed"), silent},
	{"program may not need the call", hasReason("docker.unserved"), silent},
	{"note", isNote, silent},
	{"advice for a setup that works", hasReason("team.shared"), silent},

	{"paused rollout", hasClass(state.ClassStep), pause},
	{"absent node", hasReason(reconcile.ReasonGone, reconcile.ReasonHeld), delayed(drainedNode)},
	{"runtime", hasReason(reconcile.ReasonRuntime), delayed()},
	{"overlay", hasReason(reconcile.ReasonOverlayUnreachable), delayed(startingNode, silentNode)},
	{"stop", hasReason(api.ReasonStopped, verdict.ReasonProxyStopped), delayed(stoppedDependency)},
	{"wait or symptom", hasClass(state.ClassWaiting | state.ClassSymptom), symptom},
	{"site", hasReason(reconcile.ReasonRouteErrors, api.ReasonSiteUnproven, "port.closed", "route.unreachable"), symptom},
	{"default certificate", mayBeDefaultCertificate, symptom},
	{"other outage", hasKind(api.ConcernService), delayed()},

	{"backup", hasReason("backup.*"), urgent},
	{"lost data", hasReason("volume.data-missing", "volume.restore-*", "volume.rollback-failed", "volume.split",
		"standby.failed-over", "job.undone"), urgent},
	{"disk", hasReason("node.disk-*", "node.host-disk", "disk.full"), urgent},
	{"certificate", hasReason("*certificate*"), urgent},
	{"security", hasReason("image.vulnerable", "process.unlisted", "node.cloned", manifest.RuleExposed), urgent},

	{"forge", hasReason("forge.failed"), delayed(unfetchedSource)},
	{"other system", isOutside, delayed()},
	{"hold or stall", hasKind(api.ConcernDeployment, api.ConcernSource), hold},
}

// RuleOf returns the rule of a concern.
func RuleOf(c *api.Concern) Rule {
	for _, class := range classes {
		if class.applies(c) {
			return class.rule
		}
	}
	return delayed()
}

func hasKind(kinds ...api.ConcernKind) func(*api.Concern) bool {
	return func(c *api.Concern) bool { return slices.Contains(kinds, c.Kind) }
}

func hasClass(class state.ReasonClass) func(*api.Concern) bool {
	return func(c *api.Concern) bool { return state.TraitsOf(c.Reason).Is(class) }
}

func hasReason(patterns ...string) func(*api.Concern) bool {
	return func(c *api.Concern) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			matches, _ := path.Match(pattern, c.Reason) // the patterns are constant
			return matches
		})
	}
}

// isNote reports whether a concern is no news. A newer image is, but an outside upstream may be off on purpose.
func isNote(c *api.Concern) bool {
	isNews := c.Kind == api.ConcernFeature && c.Reason != api.ReasonSiteUnproven
	return c.Severity == api.SeverityInfo && !isNews
}

func isOutside(c *api.Concern) bool { return state.TraitsOf(c.Reason).Fault == state.FaultOutside }

// mayBeDefaultCertificate reports whether a certificate has only just ceased to match, as while its proxy starts.
func mayBeDefaultCertificate(c *api.Concern) bool {
	return c.Reason == verdict.ReasonSiteCertificate && c.Severity == api.SeverityWarning && !c.Since.IsZero()
}
