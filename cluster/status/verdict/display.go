package verdict

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file words the state of each stack, service, job and site. The client and the web UI only print it.

var (
	displayStopped       = state.Display{Text: "Stopped", Tone: state.ToneNeutral}
	displayPartlyStopped = state.Display{Text: "Partly stopped", Tone: state.ToneNeutral}
	displaySiteFailing   = state.Display{Text: "Site failing", Tone: state.ToneBad}

	toneOfHealth = map[status.Health]state.Tone{status.Healthy: state.ToneGood, status.Progressing: state.ToneBusy}
)

// AddDisplays sets what people read of the stacks, once their health is final, and the steps that end their waits.
func AddDisplays(v *state.View, stacks []status.StackStatus, concerns []Concern) {
	byName := make(map[string]*status.StackStatus, len(stacks))
	for i := range stacks {
		s := &stacks[i]
		byName[s.Name] = s
		for j := range s.Services {
			svc := &s.Services[j]
			svc.Display = displayService(s, svc)
			svc.DisplayImage = displayImage(svc)
			if svc.Display == displayStopped {
				svc.Next = time.Time{}
			}
		}
		for j := range s.Sites {
			addSiteDisplay(s, &s.Sites[j])
		}
		stored, _ := v.Stacks.Get(s.Name)
		s.Display = withFreezes(displayStack(s), s.Suspended, IsPinned(&stored.Value))
	}
	for i := range concerns {
		if c := &concerns[i]; byName[c.Stack] != nil && !c.Inherited {
			c.addContinuations(byName[c.Stack])
			c.addMissingImage(byName[c.Stack])
		}
	}
}

func displayHealth(h status.Health) state.Display {
	return state.Display{Text: string(h), Tone: cmp.Or(toneOfHealth[h], state.ToneBad)}
}

func displayService(s *status.StackStatus, svc *status.ServiceStatus) state.Display {
	isFailing := func(site state.Site) bool { return site.Service == svc.Name && site.Grade == state.SiteFailing }
	isStopped := svc.Health == status.Suspended && svc.Reason.ID == catalog.ServiceStopped
	switch {
	case isStopped && (svc.Ready == 0 || IsJob(svc)):
		return displayStopped
	case isStopped, svc.Health == status.Suspended && svc.Reason.ID == catalog.TaskJoinedStopped:
		return displayPartlyStopped
	case svc.Health == status.Suspended: // by an operation, such as a backup
		return state.Display{Text: "Held", Tone: state.ToneBusy}
	case svc.Asleep:
		return state.Display{Text: "Asleep", Tone: state.ToneNeutral}
	case svc.Health == status.Healthy && slices.ContainsFunc(s.Sites, isFailing):
		return displaySiteFailing
	}
	return withFreezes(displayHealth(svc.Health), svc.Schedule != nil && svc.Schedule.Suspend, false)
}

// displayStack says how a stack runs. Its services must have their displays.
func displayStack(s *status.StackStatus) state.Display {
	if s.Health != status.Healthy && s.Health != status.Suspended {
		return displayHealth(s.Health)
	}
	shown, isAnyOn := displayHealth(status.Healthy), false
	for i := range s.Services {
		switch svc := &s.Services[i]; {
		case svc.Display == displaySiteFailing:
			return svc.Display
		case svc.Health == status.Suspended:
			shown = svc.Display
		case !IsJob(svc) || svc.Schedule != nil:
			isAnyOn = true
		}
	}
	if shown == displayStopped && isAnyOn {
		return displayPartlyStopped
	}
	return shown
}

// withFreezes adds the words for what does not follow Git or its schedule. They replace "Healthy".
func withFreezes(d state.Display, isSuspended, isPinned bool) state.Display {
	words := []string{d.Text}
	if isSuspended {
		words = append(words, "suspended")
	}
	if isPinned {
		words = append(words, "pinned")
	}
	if d.Tone == state.ToneGood && len(words) > 1 {
		words, d.Tone = words[1:], state.ToneWarn
	}
	text := strings.Join(words, ", ")
	return state.Display{Text: strings.ToUpper(text[:1]) + text[1:], Tone: d.Tone}
}

// displayImage names the images that serve and the wanted one, or returns "" if they are the same.
func displayImage(svc *status.ServiceStatus) string {
	var others []string
	runsWanted := false
	for i := range svc.Tasks {
		switch t := &svc.Tasks[i]; {
		case t.Desired != state.DesiredRun || !t.Report.Running() || !t.Report.Ready():
		case t.Image == svc.Image:
			runsWanted = true
		case !slices.Contains(others, t.Image):
			others = append(others, t.Image)
		}
	}
	if len(others) == 0 {
		return ""
	}
	wanted := strings.TrimPrefix(svc.Image, path.Dir(others[0])+"/")
	if runsWanted {
		return strings.Join(others, ", ") + " and " + wanted
	}
	return strings.Join(others, ", ") + " (not " + wanted + ")"
}

// addSiteDisplay also drops a good answer from before the site's service stopped or failed.
func addSiteDisplay(s *status.StackStatus, site *state.Site) {
	svc := findService(s, site.Service)
	hasNoTask := svc.Name != "" && svc.Ready == 0
	text, tone, answer := "working", state.ToneGood, site.Answer
	switch {
	case hasNoTask && (svc.Health == status.Suspended || svc.Asleep):
		text, tone, answer = strings.ToLower(svc.Display.Text), state.ToneNeutral, state.AnswerIdle
	case site.Proxy != "" && site.Proxy == s.StoppedProxy:
		text, tone = "proxy stopped", state.ToneWarn
	case hasNoTask && isUnhealthy(svc):
		text, tone, answer = "down", state.ToneBad, state.AnswerNoTask
	case site.Grade == state.SiteFailing:
		text, tone = "failing", state.ToneBad
	case site.Grade == state.SiteDoubted:
		text, tone = "inconclusive", state.ToneWarn
	case site.HasCertificateError():
		text, tone = "certificate "+string(site.Certificate.Status), state.ToneBad
	case site.CertificateWarning() != "":
		text, tone = "certificate "+string(site.Certificate.Status), state.ToneWarn
	case site.Grade != state.SiteWorking, hasNoTask, IsBehindLogin(site, s.Sites):
		text, tone = "not checked", state.ToneNeutral
	case site.Answer == site.Accepted:
		text, tone = "accepted", state.ToneNeutral
	case site.NotWatched != "":
		text, tone = "working, not watched", state.ToneNeutral
	}
	site.Display = state.Display{Text: text, Tone: tone}
	if answer != site.Answer && site.Grade != state.SiteFailing {
		site.Answer, site.Grade, site.Asked, site.Changed = answer, "", time.Time{}, time.Time{}
	}
}

// IsBehindLogin reports whether the answer of a site says nothing about what its users get: a denial, or a redirect
// that comes from the proxy.
func IsBehindLogin(site *state.Site, all []state.Site) bool {
	isOwnAnswer := func(o state.Site) bool { return o.Service == site.Service && o.Proxy == "" && o.Answer == site.Answer }
	isRedirect := strings.HasPrefix(string(site.Answer), "3")
	return site.Answer == "401" || site.Answer == "403" || isRedirect && !slices.ContainsFunc(all, isOwnAnswer)
}

// addMissingImage names the commit of an image that cannot be pulled, while the old version serves.
func (c *Concern) addMissingImage(s *status.StackStatus) {
	isPulling := func(t status.TaskStatus) bool { return t.ID == c.Task && t.Report.Phase == state.PhasePulling }
	isMissing := c.Reason == catalog.ImageMissing || slices.ContainsFunc(findService(s, c.service()).Tasks, isPulling)
	if !isMissing || c.Update != "" {
		return
	}
	if f, found := findFailure(s, c.service()); found && f.From != f.To {
		c.Update, c.Commit = f.String(), f.commit()
	}
}

// addContinuations adds the advised commands that end a wait. They need no deployment.
func (c *Concern) addContinuations(s *status.StackStatus) {
	candidates := []Step{{Kind: "resume", Stack: s.Name}, {Kind: "unpin", Stack: s.Name}, {Kind: "approve", Stack: s.Name}}
	for _, key := range []string{s.Name, s.StoppedProxy, s.StoppedNeed} {
		stack, service, _ := strings.Cut(key, "/")
		candidates = append(candidates, Step{Kind: "start", Stack: stack, Service: service})
	}
	for _, step := range candidates {
		withArguments := strings.TrimSuffix(step.command(), "`") + " "
		isAdvised := strings.Contains(c.Next, step.command()) || strings.Contains(c.Next, withArguments)
		if isAdvised && step.Stack != "" {
			c.Steps = append(slices.Clip(c.Steps), step)
		}
	}
}
