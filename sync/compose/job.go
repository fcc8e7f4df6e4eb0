package compose

import (
	"maps"
	"time"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// scheduleExtension has a service run at the ticks of a cron line. The line alone is its short form.
type scheduleExtension struct {
	Cron             string `yaml:"cron" doc:"Cron expression with five fields, or a descriptor such as @daily. Required."`
	TimeZone         string `yaml:"timezone" doc:"Time zone. Default UTC."`
	Concurrency      string `yaml:"concurrency" enum:"forbid allow replace" doc:"What happens when the previous run is still active. Default forbid."`
	StartingDeadline string `yaml:"startingDeadline" doc:"How late a run may start. Default: no limit."`
	History          int    `yaml:"history" min:"1" max:"100" doc:"Finished runs to keep, with their logs. Default 3."`
	Suspend          bool   `yaml:"suspend" doc:"Start no new runs."`
}

// jobExtension bounds what a job does.
type jobExtension struct {
	Deadline    string `yaml:"deadline" doc:"Time limit of a task, including retries. Default: no limit; 10m for hooks."`
	Parallelism int    `yaml:"parallelism" min:"1" max:"10000" doc:"Tasks that run at once. Default: all."`
}

// longSchedule writes out the short form of a schedule.
func longSchedule(extensions map[string]any) map[string]any {
	own, _ := extensions[extensionKey].(map[string]any)
	line, short := own["schedule"].(string)
	if !short {
		return extensions
	}
	own, extensions = maps.Clone(own), maps.Clone(extensions)
	own["schedule"] = map[string]any{"cron": line}
	extensions[extensionKey] = own
	return extensions
}

// job reads when a service runs, where that is not all the time, and what bounds its runs.
func (c *converter) job(s *manifest.Service, x *serviceExtension) {
	span := func(text string, path ...string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			pos, _ := c.locate(append([]string{"services", s.Name, extensionKey}, path...)...)
			c.add(manifest.Error, path[0], pos, s.Name,
				"%s.%s is %q; use a duration such as 10m", path[0], path[1], text)
		}
		return manifest.Duration(max(d, 0))
	}
	if x.Job != nil {
		s.JobLimit = manifest.JobLimit{Deadline: span(x.Job.Deadline, "job", "deadline"), Parallelism: x.Job.Parallelism}
	}
	in := x.Schedule
	if in == nil {
		return
	}
	s.Schedule = &manifest.Schedule{
		Cron: in.Cron, TimeZone: in.TimeZone, StartingDeadline: span(in.StartingDeadline, "schedule", "startingDeadline"), History: in.History, Suspend: in.Suspend,
	}
	if in.Concurrency != "forbid" {
		s.Schedule.Concurrency = manifest.Concurrency(in.Concurrency)
	}
	if err := cron.Check(in.Cron, in.TimeZone); err != nil {
		pos, _ := c.locate("services", s.Name, extensionKey, "schedule")
		c.add(manifest.Error, "schedule", pos, s.Name, "schedule: %v", err)
	}
}
