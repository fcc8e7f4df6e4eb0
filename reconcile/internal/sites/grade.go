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
	badRequest  state.SiteAnswer = "400"
	notFound    state.SiteAnswer = "404"
	serverError state.SiteAnswer = "500"
	unavailable state.SiteAnswer = "503"
)

// statusOf returns 0 for an answer that is not a status.
func statusOf(answer state.SiteAnswer) int {
	status, _ := strconv.Atoi(string(answer))
	return status
}

// circumstances is what a grade depends on besides a site and its answer.
type circumstances struct {
	isChanging   bool // a deployment may have caused the answer
	mayBeClosed  bool // the proxy has new settings, or has dropped the last request too
	hasOtherHost bool // a host of the same proxy tells more
}

// isSame also matches the answer "invalid" of 0.7.0 with those that it included.
func isSame(answer, stored state.SiteAnswer) bool {
	isClosed := answer == state.AnswerDropped || answer == state.AnswerCertificate
	return answer == stored || isClosed && stored == state.AnswerInvalid
}

// grade compares the answer of a site with its earlier ones.
func (t *target) grade(s *state.Site, c circumstances) state.SiteGrade {
	status := statusOf(s.Answer)
	isError := status == 0 || status >= 500
	hasWorked := s.Good != ""
	mayBeRewritten := t.kind == kindBehind && t.Path != "/"
	hasLostPage := s.Answer == notFound && hasWorked && !mayBeRewritten && (c.isChanging || s.Grade == state.SiteFailing)
	isNotUp := status >= 500 || s.Answer == state.AnswerTimeout || s.Answer == state.AnswerRefused && t.kind == kindBehind
	mayNotBeHTTP := t.isGuessed && s.Answer == state.AnswerTimeout
	isNotUp = isNotUp && !mayNotBeHTTP || s.Answer == state.AnswerCutOff
	switch {
	case s.Answer == state.AnswerIdle, s.Answer == state.AnswerUnknown, s.Answer == state.AnswerNoTask && !hasWorked:
		return ""
	case isSame(s.Answer, s.Good), isSame(s.Answer, s.Accepted):
		return state.SiteWorking
	case t.kind == kindDeclared && status != 0 && (status == t.status || t.status == 0 && status < 400):
		return state.SiteWorking
	case t.kind == kindDeclared, t.kind == kindClients:
		return state.SiteFailing
	case c.hasOtherHost && (isError || hasLostPage || s.Answer == badRequest):
		return ""
	case s.IsOutside, t.mayBeMeant(s.Answer, c), t.isDisabled && (isError || hasLostPage):
		return state.SiteDoubted
	case hasLostPage:
		return state.SiteFailing
	case !isError:
		return state.SiteWorking
	case hasWorked, isNotUp && s.AddedBy != "":
		return state.SiteFailing
	}
	return state.SiteDoubted
}

// mayBeMeant reports whether an answer refuses the agent, and perhaps nobody else.
func (t *target) mayBeMeant(answer state.SiteAnswer, c circumstances) bool {
	isDropped := answer == state.AnswerDropped && c.mayBeClosed
	isExcluded := answer == state.AnswerNoRoute && t.isRestricted
	return answer == badRequest || answer == state.AnswerCertificate || isDropped || isExcluded
}

// mayBeStarting reports whether programs or their proxies give an answer during a normal start.
func mayBeStarting(answer state.SiteAnswer) bool {
	status := statusOf(answer)
	lasting := []state.SiteAnswer{state.AnswerLoop, state.AnswerErrors, state.AnswerStalled, state.AnswerCutOff}
	return status == 0 && !slices.Contains(lasting, answer) || status >= 502
}

// graceOf returns how long a site must fail while nothing changes.
func graceOf(s *state.Site, hasNewImage, mayMigrate bool) time.Duration {
	switch {
	case s.Answer == notFound && hasNewImage: // some programs answer so between their migrations and their readiness
		return normalStart
	case s.Answer == serverError && hasNewImage && mayMigrate: // its tables may not exist yet
		return normalStart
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
