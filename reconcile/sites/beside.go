package sites

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file watches both versions of a site while the new one answers with an error page.

// besideTrial returns the time after which the old version of a site must have answered, or zero. While a task that may be
// migrating has an error page, that answer decides whether it is rolled back, and an idle site gets no other request.
func (r *round) besideTrial(s *state.Site) time.Time {
	svc := lookup.Service(r.v, state.ServiceKey(s.Stack, s.Service))
	if s.IsTrial || !svc.MayMigrate || len(svc.Withheld) == 0 || svc.Step != state.StepUpdating {
		return time.Time{}
	}
	for _, e := range state.Sites.Below(r.v, s.Stack+"/") {
		if trial := &e.Value; hasErrorPage(trial) && trial.Service == s.Service {
			return trial.FailingSince.Add(r.now.Log.Sub(trial.FailingSince).Truncate(errorGrace))
		}
	}
	return time.Time{}
}

func hasErrorPage(trial *state.Site) bool {
	return trial.IsTrial && trial.Grade == state.SiteFailing && !mayBeStarting(trial.Answer)
}

// needsTrial reports whether a new task must answer a site. It must even if the old version fails too, when its own
// failure counts already, or that version has got new values during a failed update: only that one may recover. The
// trial may be nil.
func needsTrial(v *state.View, site, trial *state.Site) bool {
	hasFailed := trial != nil && trial.Grade == state.SiteFailing && trial.IsDown
	return isBaseline(site) || hasFailed || site.Good != "" && !site.IsOutside && deployment.HasRotatedStable(lookup.Stack(v, site.Stack))
}
