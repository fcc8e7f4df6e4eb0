package extension

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rollout holds the strategy and the deadlines of a rollout.
type Rollout struct {
	Canary    *canary    `yaml:"canary" doc:"Update some tasks first, in steps."`
	BlueGreen *blueGreen `yaml:"blueGreen" doc:"Start all new tasks next to the old ones, then switch traffic at once."`
	Deadline  string     `yaml:"deadline" doc:"Time after which an unfinished rollout fails, such as 2h."`
	// ProgressDeadline is Kubernetes' progressDeadlineSeconds, but for each task.
	ProgressDeadline string `yaml:"progressDeadline" doc:"Time that each new task has to become healthy. Default 5m."`
	CheckAnswers     *bool  `yaml:"checkAnswers" doc:"Request the service's sites, and fail a deployment that breaks one or a published port. Default true."`
	PollSites        *bool  `yaml:"pollSites" doc:"Request the service's sites every five minutes between deployments, to report failures. Default true."`
	Checkpoint       *bool  `yaml:"checkpoint" doc:"Copy the service's data before a new image starts on it. Default true."`
}

type blueGreen struct {
	Pause    string    `yaml:"pause" doc:"Wait before the switch: a duration, or until promoted."`
	Keep     string    `yaml:"keep" doc:"How long the old tasks keep running after the switch. Default 30s."`
	Analysis []*metric `yaml:"analysis" doc:"Metrics that must pass before the switch."`
}

type canary struct {
	// Steps are pointers so that the decoder keeps empty ones, which count in the numbering.
	Steps []*canaryStep `yaml:"steps" doc:"Steps in order, with one key each. The remaining tasks are updated after the last step."`
}

// canaryStep is one step of a canary. Exactly one of its keys is set.
type canaryStep struct {
	Weight   int    `yaml:"setWeight" min:"1" max:"100" doc:"Percentage of traffic for the new version. It gets that share of the tasks, rounded up."`
	Replicas int    `yaml:"setReplicas" min:"1" max:"10000" doc:"Number of new tasks."`
	Pause    string `yaml:"pause" doc:"Wait: a duration, or until promoted."`

	Analysis []*metric `yaml:"analysis" doc:"Metrics that must pass before the next step."`
}

const untilPromoted = "until promoted"

// rolloutPos returns the position of a part of a service's rollout, or of the stack's default rollout if service is
// empty.
func (c *Converter) rolloutPos(service string, parts ...string) manifest.Pos {
	if service == "" && c.defaults.RolloutPos.File != "" {
		return c.defaults.RolloutPos
	}
	path := []string{Key, "rollout"}
	if service != "" {
		path = []string{"services", service, Key, "rollout"}
	}
	pos, _ := c.Locate(append(path, parts...)...)
	return pos
}

// applyRollout converts a rollout. A service without a name stands for the stack's default.
func (c *Converter) applyRollout(s *manifest.Service, x *Rollout) {
	if x == nil {
		return
	}
	duration := func(key, text string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			c.Add(manifest.Error, "rollout", c.rolloutPos(s.Name, key), s.Name,
				"rollout.%s is %q; use a duration such as 1h", key, text)
		}
		return manifest.Duration(max(d, 0))
	}
	s.RolloutDeadline = duration("deadline", x.Deadline)
	s.Update.Deadline = cmp.Or(duration("progressDeadline", x.ProgressDeadline), s.Update.Deadline)
	s.Rollback.Deadline = s.Update.Deadline
	s.IgnoresAnswers = x.CheckAnswers != nil && !*x.CheckAnswers
	s.SkipsPolling = x.PollSites != nil && !*x.PollSites
	s.SkipsCheckpoints = x.Checkpoint != nil && !*x.Checkpoint
	switch {
	case x.Canary != nil && x.BlueGreen != nil, *x == Rollout{} && (s.Name == "" || c.defaultRollout == nil):
		c.Add(manifest.Error, "rollout", c.rolloutPos(s.Name), s.Name,
			"rollout needs exactly one of canary and blueGreen; set one, or remove rollout")
	case x.BlueGreen != nil:
		s.BlueGreen = c.convertBlueGreen(s.Name, x.BlueGreen)
	case x.Canary != nil:
		c.applyCanary(s, x.Canary)
	}
}

// completeRollouts gives the stack's default rollout to the services that have none and can use it.
func (c *Converter) completeRollouts() {
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		s.RollsBackAlone = cmp.Or(c.keysOf(s).Rollback, c.defaults.Rollback) == "service"
		own := c.keysOf(s).Rollout
		if c.defaultRollout != nil && (own == nil || own.Checkpoint == nil) {
			s.SkipsCheckpoints = c.defaultRollout.SkipsCheckpoints
		}
		setsPolling := own != nil && own.PollSites != nil
		if c.defaultRollout != nil && !setsPolling && !s.Job() && !c.awaited[s.Name] {
			s.SkipsPolling = c.defaultRollout.SkipsPolling
		}
		setsOnlyPolling := setsPolling && *own == Rollout{PollSites: own.PollSites}
		if c.defaultRollout != nil && (own == nil || setsOnlyPolling) {
			c.applyDefaultRollout(s)
		}
		if len(s.Canary) > 0 && s.Mode == manifest.Replicated && s.Replicas == 1 && s.Autoscale == nil &&
			!s.AddsCanaryTask() {
			c.Notice(s.Name, Key+".rollout",
				"with 1 replica the canary replaces the whole service; add replicas or use blueGreen")
		}
	}
}

// applyDefaultRollout gives a service the stack's default rollout.
func (c *Converter) applyDefaultRollout(s *manifest.Service) {
	candidate := *s
	candidate.Canary, candidate.BlueGreen = slices.Clone(c.defaultRollout.Canary), c.defaultRollout.BlueGreen
	if c.awaited[s.Name] {
		candidate.Mode = manifest.ReplicatedJob
	}
	why := ""
	if o := c.Out.Obstacles(&candidate); len(o) > 0 {
		why = o[0].Why
	} else if s.Mode == manifest.Global {
		why = "a global service must define its own rollout"
	}
	if !candidate.Job() {
		s.RolloutDeadline, s.IgnoresAnswers = c.defaultRollout.RolloutDeadline, c.defaultRollout.IgnoresAnswers
		s.Update.Deadline = cmp.Or(c.defaultRollout.Update.Deadline, s.Update.Deadline)
		s.Rollback.Deadline = s.Update.Deadline
	}
	switch {
	case len(candidate.Canary) == 0 && candidate.BlueGreen == nil:
		return
	case why != "":
		c.Notice(s.Name, Key+".rollout", "this service uses update_config instead of the stack's rollout: "+
			"%s; set rollout: {} in its x-gitops to silence this notice", why)
		return
	}
	s.Canary, s.BlueGreen = candidate.Canary, candidate.BlueGreen
	c.Out.Origins[s.Name+".blueGreen"] = c.rolloutPos("")
	for k := range s.Canary {
		c.Out.Origins[s.Name+".canary["+strconv.Itoa(k)+"]"] = c.rolloutPos("", "canary", "steps", strconv.Itoa(k))
		if s.Mode == manifest.Replicated && s.Autoscale == nil { // the default may ask for more than the service has
			s.Canary[k].Replicas = min(s.Canary[k].Replicas, s.Replicas)
		}
	}
}

// defaultKeep is how long the old tasks of a blue-green rollout keep running, like scaleDownDelaySeconds of Argo
// Rollouts.
const defaultKeep = manifest.Duration(30 * time.Second)

func (c *Converter) convertBlueGreen(service string, in *blueGreen) *manifest.BlueGreen {
	out := &manifest.BlueGreen{Promote: in.Pause == untilPromoted, Keep: defaultKeep}
	out.Analysis = c.convertAnalysis(service, in.Analysis, "blueGreen", "analysis")
	duration := func(key, text, or string, into *manifest.Duration) {
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 {
			c.Add(manifest.Error, "rollout", c.rolloutPos(service, "blueGreen", key), service,
				"blueGreen.%s is %q; use a duration such as 10m%s", key, text, or)
		}
		*into = manifest.Duration(max(d, 0))
	}
	if in.Pause != "" && !out.Promote {
		duration("pause", in.Pause, ", or "+untilPromoted, &out.Pause)
	}
	if in.Keep != "" {
		duration("keep", in.Keep, "", &out.Keep)
	}
	return out
}

// applyCanary converts the steps of a canary. An invalid step is kept as an empty one, so that the others keep
// their numbers.
func (c *Converter) applyCanary(s *manifest.Service, x *canary) {
	if len(x.Steps) == 0 {
		c.Add(manifest.Error, "rollout", c.rolloutPos(s.Name, "canary", "steps"), s.Name,
			"canary has no steps; add steps such as setWeight: 20 and pause: 10m, or remove rollout")
		return
	}
	for i, in := range x.Steps {
		if in == nil {
			in = &canaryStep{}
		}
		path := []string{"canary", "steps", strconv.Itoa(i)}
		pos := c.rolloutPos(s.Name, path...)
		c.Out.Origins[s.Name+".canary["+strconv.Itoa(i)+"]"] = pos
		step, keys := manifest.CanaryStep{Weight: in.Weight, Replicas: in.Replicas, Promote: in.Pause == untilPromoted}, 0
		for _, set := range []bool{in.Weight != 0, in.Replicas != 0, in.Pause != "", len(in.Analysis) > 0} {
			if set {
				keys++
			}
		}
		if keys != 1 {
			c.Add(manifest.Error, "rollout", pos, s.Name, "canary step %d needs exactly one of setWeight, "+
				"setReplicas, pause and analysis; use a separate step for each", i+1)
			step = manifest.CanaryStep{}
		} else if in.Pause != "" && !step.Promote {
			d, err := time.ParseDuration(in.Pause)
			if err != nil || d <= 0 {
				c.Add(manifest.Error, "rollout", pos, s.Name,
					"canary step %d has pause: %q; use a duration such as 10m, or %s", i+1, in.Pause, untilPromoted)
			}
			step.Pause = manifest.Duration(max(d, 0))
		}
		step.Analysis = c.convertAnalysis(s.Name, in.Analysis, append(path, "analysis")...)
		if keys == 1 && i == 0 && len(in.Analysis) > 0 {
			c.Add(manifest.Error, "analysis", pos, s.Name,
				"the first canary step has no new tasks to analyze; add setWeight or setReplicas before it")
		}
		s.Canary = append(s.Canary, step)
	}
}
