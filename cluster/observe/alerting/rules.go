// Package alerting decides whether a concern is worth a message: how long it must last, what inhibits it, and what
// shows that it has ended. It is pure, and changes nothing that `status` reports. Package notify keeps the timers.
package alerting

import (
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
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

var symptom = delayed(startingNode, silentNode, restartedDependency, stoppedDependency)

func delayed(by ...inhibitor) Rule { return Rule{IsDelayed: true, ClearFor: MaxGap, inhibitedBy: by} }

// rules has the rule of each alert class. Besides the inhibitors of its rule, a concern is inhibited by its cause.
var rules = map[catalog.Alert]Rule{
	catalog.Undeclared: delayed(),
	catalog.Silent:     {isSilent: true},
	catalog.Usual:      delayed(),
	catalog.Urgent:     {ClearFor: MaxGap},
	catalog.Pause:      {ClearFor: MinClearFor, IsPause: true},
	catalog.Delayed:    delayed(),
	catalog.Symptom:    symptom,
	catalog.Link:       delayed(startingNode, silentNode),
	catalog.Stop:       delayed(stoppedDependency),
	catalog.Absence:    delayed(drainedNode),
	catalog.Forge:      delayed(unfetchedSource),
}

// RuleOf returns the rule of a concern.
func RuleOf(c *api.Concern) Rule {
	class := catalog.Lookup(c.Reason).Alert
	isSentAsEvent := c.Kind == api.ConcernRollback || c.Kind == api.ConcernDrift
	isHoldOrStall := c.Kind == api.ConcernDeployment || c.Kind == api.ConcernSource
	switch {
	case isSentAsEvent, isNote(c):
		class = catalog.Silent
	case mayBeDefaultCertificate(c):
		class = catalog.Symptom
	case c.Kind == api.ConcernService && (class == catalog.Urgent || class == catalog.Forge):
		class = catalog.Delayed
	case isHoldOrStall && (class == catalog.Usual || class == catalog.Undeclared):
		return Rule{ClearFor: MinClearFor}
	}
	return rules[class]
}

// isNote reports whether a concern is only for those who read `status`.
func isNote(c *api.Concern) bool {
	row := catalog.Lookup(c.Reason)
	isNews := c.Kind == api.ConcernFeature && (row.Is(catalog.ClassNews) || row.Alert == catalog.Undeclared)
	return c.Severity == api.SeverityInfo && !isNews
}

// mayBeDefaultCertificate reports whether a certificate has only just ceased to match, as while its proxy starts.
func mayBeDefaultCertificate(c *api.Concern) bool {
	return c.Reason == catalog.SiteCertificate && c.Severity == api.SeverityWarning && !c.Since.IsZero()
}
