package sites

import (
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file says what an answer means.

const (
	badRequest      state.SiteAnswer = "400"
	notFound        state.SiteAnswer = "404"
	tooManyRequests state.SiteAnswer = "429"
	badGateway      state.SiteAnswer = "502"
	serverError     state.SiteAnswer = "500"
	unavailable     state.SiteAnswer = "503"
)

// statusOf returns 0 for an answer that is not a status.
func statusOf(answer state.SiteAnswer) int {
	status, _ := strconv.Atoi(string(answer))
	return status
}

// evidence is what a grade depends on. The site has its new answer, and its previous grade.
type evidence struct {
	*state.Site
	target *discovery.Target

	isChanging      bool // a deployment may have caused the answer
	isPolled        bool // a poll has found it, and no deployment has begun since
	wasDoubted      bool // it was the last answer too, and got a warning
	isReconfigured  bool // the proxy has new settings
	hasOtherHost    bool // a host of the same proxy tells more
	isDroppedByTask bool // the task behind the proxy drops a direct request
}

// isSame also matches the answer "invalid" of 0.7.0 with those that it included.
func isSame(answer, stored state.SiteAnswer) bool {
	isClosed := answer == state.AnswerDropped || answer == state.AnswerCertificate
	return answer == stored || isClosed && stored == state.AnswerInvalid
}

// gradeRules compare the answer of a site with its earlier ones. The first that applies decides.
var gradeRules = []struct {
	applies func(*evidence) bool
	grade   state.SiteGrade
}{
	{(*evidence).isUnobserved, ""},
	{(*evidence).isExpected, state.SiteWorking},
	{(*evidence).isStrict, state.SiteFailing},
	{(*evidence).isOfDefaultHost, ""},
	{(*evidence).mayBeIntended, state.SiteDoubted},
	{(*evidence).mayRefuseOnlyAgent, state.SiteDoubted},
	{(*evidence).hasLostPageByItself, state.SiteDoubted},
	{(*evidence).hasLostPageByChange, state.SiteFailing},
	{(*evidence).isAnswered, state.SiteWorking},
	{(*evidence).hasWorked, state.SiteFailing},
	{(*evidence).mayServeOtherProtocol, state.SiteDoubted},
	{(*evidence).isNewAndDown, state.SiteFailing},
}

func (e *evidence) grade() state.SiteGrade {
	for _, rule := range gradeRules {
		if rule.applies(e) {
			return rule.grade
		}
	}
	return state.SiteDoubted
}

func (e *evidence) hasWorked() bool { return e.Good != "" }

func (e *evidence) isAnswered() bool { return statusOf(e.Answer) != 0 && statusOf(e.Answer) < 500 }

func (e *evidence) isBroken() bool { return !e.isAnswered() || e.hasLostPageByChange() }

func (e *evidence) isUnobserved() bool {
	return e.Answer == state.AnswerIdle || e.Answer == state.AnswerUnknown || e.Answer == state.AnswerNoTask && !e.hasWorked()
}

func (e *evidence) isExpected() bool {
	status, declared := statusOf(e.Answer), e.target.Status
	isAsDeclared := e.target.Kind == discovery.KindDeclared && status != 0 && (status == declared || declared == 0 && status < 400)
	return isAsDeclared || isSame(e.Answer, e.Good) || isSame(e.Answer, e.Accepted)
}

func (e *evidence) isStrict() bool {
	return e.target.Kind == discovery.KindDeclared || e.target.Kind == discovery.KindClients
}

// isOfDefaultHost reports whether a proxy only refuses a request without one of its host names.
func (e *evidence) isOfDefaultHost() bool {
	return e.hasOtherHost && (e.isBroken() || e.hasLostPageByItself() || e.Answer == badRequest)
}

func (e *evidence) mayBeIntended() bool { return e.IsOutside || e.target.IsDisabled && e.isBroken() }

func (e *evidence) mayRefuseOnlyAgent() bool {
	isClosed := e.Answer == state.AnswerDropped && (e.wasDoubted || e.isReconfigured || e.DropsLocalhost)
	isExcluded := e.Answer == state.AnswerNoRoute && e.target.IsRestricted
	return e.Answer == badRequest || e.Answer == state.AnswerCertificate || isClosed || isExcluded
}

func (e *evidence) hasLostPage() bool {
	mayBeRewritten := e.target.Kind == discovery.KindBehind && e.target.Path != "/"
	return e.Answer == notFound && e.hasWorked() && !mayBeRewritten
}

// hasLostPageByItself reports whether a page has vanished between deployments. Its owner may have removed it.
func (e *evidence) hasLostPageByItself() bool {
	return e.hasLostPage() && !e.isChanging && e.isPolled
}

func (e *evidence) hasLostPageByChange() bool {
	return e.hasLostPage() && (e.isChanging || e.Grade == state.SiteFailing)
}

// mayServeOtherProtocol reports whether a site may not be meant for a plain GET, like one with only WebSockets.
func (e *evidence) mayServeOtherProtocol() bool {
	return e.target.IsGuessed && e.Answer == state.AnswerTimeout || e.isDroppedByTask
}

func (e *evidence) isNewAndDown() bool {
	isRefused := e.Answer == state.AnswerRefused && e.target.Kind == discovery.KindBehind
	isDown := statusOf(e.Answer) >= 500 || e.Answer == state.AnswerTimeout || e.Answer == state.AnswerCutOff || isRefused
	return isDown && e.AddedBy != ""
}

// mayBeStarting reports whether programs or their proxies give an answer during a normal start.
func mayBeStarting(answer state.SiteAnswer) bool {
	status := statusOf(answer)
	lasting := []state.SiteAnswer{state.AnswerLoop, state.AnswerErrors, state.AnswerStalled, state.AnswerCutOff}
	return status == 0 && !slices.Contains(lasting, answer) || status >= 502
}

// mayBeLogin reports whether a proxy can give an answer without asking the task behind it.
func mayBeLogin(answer state.SiteAnswer) bool {
	status := statusOf(answer)
	return status >= 300 && status <= 403
}
