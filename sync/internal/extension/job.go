package extension

import (
	"maps"
	"regexp"
	"time"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	// utcZone matches the values of TZ that select UTC.
	utcZone = regexp.MustCompile(`^(?i::?(Etc/)?(UTC|GMT)0?)?$`)
	// anyHour matches the schedules that name no hour or day, for which the time zone hardly matters.
	anyHour = regexp.MustCompile(`^(@hourly|@every .*|\S+( +\*){4})$`)
)

// schedule runs a service as a cron job. Its short form is the cron expression alone.
type schedule struct {
	Cron             string `yaml:"cron" doc:"Cron expression with five fields, or a descriptor such as @daily. Required."`
	TimeZone         string `yaml:"timezone" doc:"Time zone. Default UTC."`
	Concurrency      string `yaml:"concurrency" enum:"forbid allow replace" doc:"What happens when the previous run is still active. Default forbid."`
	StartingDeadline string `yaml:"startingDeadline" doc:"How late a run may start. Default: no limit."`
	History          int    `yaml:"history" min:"1" max:"100" doc:"Finished runs to keep, with their logs. The last failed run stays for seven days too. Default 3."`
	Suspend          bool   `yaml:"suspend" doc:"Start no new runs."`
}

// job limits the runs of a job.
type job struct {
	Deadline    string `yaml:"deadline" doc:"Time limit of a task, including retries. Default: no limit; 10m for hooks."`
	Parallelism int    `yaml:"parallelism" min:"1" max:"10000" doc:"Tasks that run at once. Default: all."`
	Gang        string `yaml:"gang" doc:"Name of a group of the stack's jobs whose tasks all start together, or not at all."`
}

// expandSchedule expands the short form of a schedule.
func expandSchedule(extensions map[string]any) map[string]any {
	own, _ := extensions[Key].(map[string]any)
	line, short := own["schedule"].(string)
	if !short {
		return extensions
	}
	own, extensions = maps.Clone(own), maps.Clone(extensions)
	own["schedule"] = map[string]any{"cron": line}
	extensions[Key] = own
	return extensions
}

// ApplyJob converts the schedule and the job limits of a service.
func (c *Converter) ApplyJob(s *manifest.Service) {
	x := c.keysOf(s)
	duration := func(text string, path ...string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			pos, _ := c.Locate(append([]string{"services", s.Name, Key}, path...)...)
			c.Add(manifest.Error, path[0], pos, s.Name,
				"%s.%s is %q; use a duration such as 10m", path[0], path[1], text)
		}
		return manifest.Duration(max(d, 0))
	}
	if x.Job != nil {
		s.JobLimit = manifest.JobLimit{
			Deadline: duration(x.Job.Deadline, "job", "deadline"), Parallelism: x.Job.Parallelism, Gang: x.Job.Gang,
		}
	}
	in := x.Schedule
	if in == nil {
		return
	}
	s.Schedule = &manifest.Schedule{
		Cron: in.Cron, TimeZone: in.TimeZone, History: in.History, Suspend: in.Suspend,
		StartingDeadline: duration(in.StartingDeadline, "schedule", "startingDeadline"),
	}
	if in.Concurrency != "forbid" {
		s.Schedule.Concurrency = manifest.Concurrency(in.Concurrency)
	}
	if err := cron.Check(in.Cron, in.TimeZone); err != nil {
		pos, _ := c.Locate("services", s.Name, Key, "schedule")
		c.Add(manifest.Error, "schedule", pos, s.Name, "schedule: %v", err)
	}
	hasLocalZone := len(s.Containers) > 0 && !utcZone.MatchString(s.Main().Env["TZ"])
	if hasLocalZone && in.TimeZone == "" && !anyHour.MatchString(in.Cron) {
		pos, _ := c.Locate("services", s.Name, Key, "schedule")
		c.Add(manifest.Notice, "schedule-zone", pos, s.Name,
			"the schedule is in UTC, although the service sets TZ; write it as {cron: %q, timezone: ZONE}", in.Cron)
	}
}
