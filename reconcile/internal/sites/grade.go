package sites

import (
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file says what an answer means, and how long it may last.

const (
	// A failure is confirmed when it has lasted this long while nothing changed:
	errorGrace   = 10 * time.Second // the program itself answers
	gatewayGrace = 20 * time.Second // a proxy may not have noticed a task; Traefik polls Swarm every 15 seconds
	normalStart  = 45 * time.Second // there is no earlier start to compare with

	restartTime = 20 * time.Second // after a change of a node or of the leader, tasks may be starting again
	unknownWait = 30 * time.Second // for a node that the leader does not reach

	// The errors of clients count if they are this many, and this recent.
	minClientErrors = 5
	clientSilence   = 10 * time.Second
)

const (
	notFound    state.SiteAnswer = "404"
	unavailable state.SiteAnswer = "503"
)

// statusOf returns 0 for an answer that is not a status.
func statusOf(answer state.SiteAnswer) int {
	status, _ := strconv.Atoi(string(answer))
	return status
}

// grade compares the answer of a site with its earlier ones. isChanging is set if a deployment may have caused it.
func (t *target) grade(s *state.Site, isChanging bool) state.SiteGrade {
	status := statusOf(s.Answer)
	isError := status == 0 || status >= 500
	hasWorked := s.Good != ""
	mayBeRewritten := t.kind == kindBehind && t.Path != "/"
	hasLostPage := s.Answer == notFound && hasWorked && !mayBeRewritten && (isChanging || s.Grade == state.SiteFailing)
	isNotUp := status >= 500 || s.Answer == state.AnswerTimeout || s.Answer == state.AnswerRefused && t.kind == kindBehind
	isNotUp = isNotUp || s.Answer == state.AnswerCutOff
	switch {
	case s.Answer == state.AnswerIdle, s.Answer == state.AnswerUnknown, s.Answer == state.AnswerNoTask && !hasWorked:
		return ""
	case s.Answer == s.Good, s.Answer == s.Accepted:
		return state.SiteWorking
	case t.kind == kindDeclared && status != 0 && (status == t.status || t.status == 0 && status < 400):
		return state.SiteWorking
	case t.isDisabled && t.kind == kindProxied && (isError || hasLostPage):
		return state.SiteDoubted
	case t.kind == kindDeclared, t.kind == kindClients, hasLostPage:
		return state.SiteFailing
	case !isError:
		return state.SiteWorking
	case hasWorked, isNotUp && s.AddedBy != "":
		return state.SiteFailing
	}
	return state.SiteDoubted
}

// mayBeStarting reports whether programs or their proxies give an answer during a normal start.
func mayBeStarting(answer state.SiteAnswer) bool {
	status := statusOf(answer)
	lasting := []state.SiteAnswer{state.AnswerLoop, state.AnswerErrors, state.AnswerStalled, state.AnswerCutOff}
	return status == 0 && !slices.Contains(lasting, answer) || status >= 502
}

// graceOf returns how long a site must fail while nothing changes.
func graceOf(s *state.Site) time.Duration {
	switch {
	case !mayBeStarting(s.Answer):
		return errorGrace
	case s.IsDown: // it has had its time before a rollback
		return max(errorGrace, 2*s.WarmUp)
	case s.Good == "":
		return normalStart
	}
	return max(gatewayGrace, 2*s.WarmUp)
}

// retryDelay returns the time between the requests for a site that has not worked for some time.
func retryDelay(s *state.Site, lasted time.Duration, isAwaited bool) time.Duration {
	switch {
	case s.Grade == state.SiteDoubted:
		return min(max(lasted/2, time.Second), time.Hour)
	case isAwaited:
		return min(max(lasted/5, 100*time.Millisecond), time.Second)
	}
	return min(max(lasted/20, time.Second), time.Minute)
}

// mayBeLogin reports whether a proxy can give an answer without asking the task behind it.
func mayBeLogin(answer state.SiteAnswer) bool {
	status := statusOf(answer)
	return status >= 300 && status <= 403
}
