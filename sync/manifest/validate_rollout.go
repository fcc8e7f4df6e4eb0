package manifest

import (
	"fmt"
	"strings"
	"time"
)

func (v *validator) checkUpdatePolicies(s *Service) {
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		what := [...]string{"update", "rollback"}[i]
		if u.MaxFailures < 0 || u.MaxFailures > 1_000_000 {
			v.report("update-ratio", s.Name, s.Name+"."+what, "max_failure_ratio must be from 0 to 1")
		}
		if u.Parallelism < 0 || u.Delay < 0 || u.Monitor < 0 {
			v.report("update-value", s.Name, s.Name+"."+what, "%s_config has a negative value; use 0 or more", what)
		}
	}
	if s.Rollback.FailureAction == ActionRollback {
		v.report("update-value",
			s.Name, s.Name+".rollback",
			"a rollback cannot be rolled back; set failure_action to pause or continue in rollback_config")
	}
}

// checkStartFirst warns about local data that an old and a new task would write at the same time.
func (v *validator) checkStartFirst(s *Service) {
	overlaps := (s.Update.StartFirst || s.Rollback.StartFirst) && !s.Single() && (s.IsGlobal() || s.maxTasks() > 1)
	if !overlaps || s.ShareData || s.Job() {
		return
	}
	var targets []string
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			if !m.ReadOnly && v.stack.IsLocalData(m) {
				targets = append(targets, m.Target)
			}
		}
	}
	if len(targets) == 0 {
		return
	}
	at := s.Name + ".update"
	if !s.Update.StartFirst {
		at = s.Name + ".rollback"
	}
	v.report("start-first-data", s.Name, at, "start-first lets two tasks of %s write to %s at once (an anonymous volume "+
		"or an image VOLUME forces stop-first instead); use order: stop-first, or set x-gitops shareData: "+
		"true if that is safe", s.Name, strings.Join(targets, ", "))
	v.problems[len(v.problems)-1].Severity = Warn
}

// checkDisruption checks that the budget allows a task to be replaced.
func (v *validator) checkDisruption(s *Service) {
	fewest := s.Replicas
	if s.Autoscale != nil {
		fewest, _ = s.Autoscale.Bounds()
		fewest = max(fewest, 1)
	}
	if d := s.Disruption; (!s.Update.StartFirst || s.Single()) && s.Mode == Replicated && fewest > 0 &&
		d.Least(fewest) >= fewest {
		way := "allow one unavailable task, or set order: start-first in update_config"
		if s.Single() || v.stack.Format != "" {
			way = "allow one unavailable task"
		}
		v.report("disruption", s.Name, s.Name+".disruption",
			"the disruption budget requires %d of %d tasks, so none can be replaced; %s", d.Least(fewest), fewest, way)
	}
}

// checkRollout checks that old and new tasks can run side by side for long, and that the steps complete the rollout in
// time.
func (v *validator) checkRollout(s *Service) {
	at := s.Name + ".canary"
	if s.BlueGreen != nil {
		at = s.Name + ".blueGreen"
	}
	if s.BlueGreen != nil || len(s.Canary) > 0 {
		for _, o := range v.stack.Obstacles(s) {
			where := at
			if o.Step > 0 {
				where = fmt.Sprintf("%s.canary[%d]", s.Name, o.Step-1)
			}
			v.report("rollout", s.Name, where, "%s; %s", o.Why, o.Out)
		}
	}
	if !s.Job() {
		v.checkCanarySteps(s)
	}
	v.checkRolloutDuration(s)
}

// checkCanarySteps checks the task counts of a canary. The size of a global service is unknown here, so only its steps
// of the same kind are compared.
func (v *validator) checkCanarySteps(s *Service) {
	total := s.maxTasks()
	before := -1
	for i, c := range s.Canary {
		if c.Weight == 0 && c.Replicas == 0 {
			continue
		}
		at := fmt.Sprintf("%s.canary[%d]", s.Name, i)
		if s.Mode == Replicated && total > 0 && c.Replicas > total {
			v.report("rollout", s.Name, at,
				"canary step %d has setReplicas: %d, but the service has %d; lower it or use setWeight",
				i+1, c.Replicas, total)
		}
		if before >= 0 {
			b := s.Canary[before]
			sameKind := (b.Weight > 0) == (c.Weight > 0)
			if sameKind && c.Weight+c.Replicas < b.Weight+b.Replicas ||
				!sameKind && c.requestedTasks(total) < b.requestedTasks(total) {
				v.report("rollout", s.Name, at,
					"canary step %d has fewer new tasks than step %d; raise it or remove it", i+1, before+1)
			}
		}
		before = i
	}
}

// maxRolloutWait limits the timed waits of a rollout, both over all steps and for one task. Trials take minutes to
// days. A longer wait is a typo, or should be written as "pause: until promoted".
const maxRolloutWait = Duration(30 * 24 * time.Hour)

// minDuration returns the least time that the step takes, capped at just above maxRolloutWait.
func (c CanaryStep) minDuration() Duration {
	longest := c.Pause
	for _, m := range c.Analysis { // metrics are measured concurrently
		if n := Duration(max(m.Count, 1)); m.Interval > maxRolloutWait/n {
			longest = maxRolloutWait + 1
		} else {
			longest = max(longest, m.Interval*n)
		}
	}
	return min(longest, maxRolloutWait+1)
}

// checkRolloutDuration checks that the timed waits of a rollout end within the limit, and before its deadline.
func (v *validator) checkRolloutDuration(s *Service) {
	if s.Update.Deadline > maxRolloutWait {
		v.report("rollout", s.Name, s.Name+".rolloutDeadline",
			"progressDeadline is %s, more than the limit of 30 days; use 720h or less", s.Update.Deadline)
	}
	steps, at := s.Canary, func(i int) (string, string) {
		return fmt.Sprintf("%s.canary[%d]", s.Name, i), fmt.Sprintf("canary step %d", i+1)
	}
	if b := s.BlueGreen; b != nil {
		steps = []CanaryStep{{Analysis: b.Analysis}, {Pause: b.Pause}, {Pause: b.Keep}}
		at = func(i int) (string, string) {
			return s.Name + ".blueGreen", [...]string{"analysis", "pause", "keep"}[i] + " of blueGreen"
		}
	}
	total := Duration(0)
	for i, c := range steps {
		total += c.minDuration()
		path, what := at(i)
		if total > maxRolloutWait {
			v.report("rollout", s.Name, path,
				"with %s the rollout waits more than 30 days in total; shorten it, or use pause: until promoted", what)
			return
		}
		if limit := s.RolloutDeadline; limit > 0 && total >= limit && c.minDuration() > 0 {
			v.report("rollout", s.Name, path, "with %s the rollout takes at least %s and always misses its deadline of "+
				"%s; raise deadline or shorten the steps",
				what, total, limit)
			return
		}
	}
}
