package extension

import (
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// disruption is the number or percentage of tasks that must stay available, or may be unavailable.
type disruption struct {
	MinAvailable   yamlfile.Scalar `yaml:"minAvailable" doc:"Number or percentage of tasks that must stay available."`
	MaxUnavailable yamlfile.Scalar `yaml:"maxUnavailable" doc:"Number or percentage of tasks that may be unavailable. Excludes minAvailable."`
}

// applyDisruption converts the disruption budget of a service.
func (c *Converter) applyDisruption(s *manifest.Service, x *disruption) {
	if x == nil {
		return
	}
	key, text := "minAvailable", string(x.MinAvailable)
	if text == "" {
		key, text = "maxUnavailable", string(x.MaxUnavailable)
	}
	n, err := strconv.Atoi(strings.TrimSuffix(text, "%"))
	d := manifest.Disruption{MinAvailable: n, Percent: strings.HasSuffix(text, "%")}
	if key == "maxUnavailable" {
		d.MinAvailable, d.MaxUnavailable = 0, n
	}
	pos, _ := c.Locate("services", s.Name, Key, "disruption")
	switch {
	case x.MinAvailable != "" && x.MaxUnavailable != "":
		c.Add(manifest.Error, "disruption", pos, s.Name,
			"disruption has both minAvailable and maxUnavailable; keep one of them")
	case err != nil || n < 1 || d.Percent && n > 100:
		c.Add(manifest.Error, "disruption", pos, s.Name,
			"disruption.%s is %q; use a number of tasks or a percentage such as 50%%", key, text)
	case s.Job():
		c.Add(manifest.Error, "disruption", pos, s.Name, "disruption does not apply to jobs; remove it")
	default:
		s.Disruption, c.Out.Origins[s.Name+".disruption"] = d, pos
	}
}

// drain is a command that exits when the task is idle.
type drain struct {
	Exec     []string `yaml:"exec" doc:"Command that exits when the task is idle. Required."`
	Deadline string   `yaml:"deadline" doc:"Time after which the task is stopped anyway. Default 10m."`
}

// defaultDrainDeadline applies to a drain command without a deadline.
const defaultDrainDeadline = manifest.Duration(10 * time.Minute)

// applyDrain converts the command that runs in a task before it stops.
func (c *Converter) applyDrain(s *manifest.Service, x *drain) {
	if x == nil {
		return
	}
	s.Drain = manifest.Drain{Command: x.Exec, Deadline: defaultDrainDeadline}
	pos, _ := c.Locate("services", s.Name, Key, "drain")
	if len(x.Exec) == 0 {
		c.Add(manifest.Error, "drain", pos, s.Name,
			"drain has no exec; add a command that exits when the task is idle, such as [/app, drain]")
	}
	if x.Deadline == "" {
		return
	}
	d, err := time.ParseDuration(x.Deadline)
	if err != nil || d <= 0 {
		c.Add(manifest.Error, "drain", pos, s.Name, "drain.deadline is %q; use a duration such as 10m", x.Deadline)
	}
	s.Drain.Deadline = manifest.Duration(d)
}
