package compat

import (
	"regexp"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const logDriverPendingRule = "log-driver-pending"

// ignoredLogDriver matches the stored notice of the versions that did not ship logs. Do not reword it.
var ignoredLogDriver = regexp.MustCompile(`^the log driver (syslog|journald|loki|grafana/loki)\S* is not here`)

func shipsLogs(s manifest.Service) bool { return s.ShipsLogs() }

// deferLogSinks removes the log sinks from a stack that was deployed with its drivers ignored, until one of its services
// changes.
func deferLogSinks(next, previous *manifest.Stack, reported []manifest.Problem) []manifest.Problem {
	first := slices.IndexFunc(next.Services, shipsLogs)
	if first < 0 {
		return nil
	}
	wasIgnored := slices.ContainsFunc(reported, func(p manifest.Problem) bool {
		return p.Rule == logDriverPendingRule || ignoredLogDriver.MatchString(p.Message)
	})
	if !wasIgnored {
		return nil
	}
	defaults := manifest.Logging{MaxSize: manifest.DefaultLogMaxSize, MaxFile: manifest.DefaultLogMaxFile}
	services := make([]manifest.Service, len(next.Services))
	for i := range services {
		services[i] = next.Services[i].WithoutLogSinks(defaults)
	}
	unchanged := slices.EqualFunc(previous.Services, services, func(was, now manifest.Service) bool {
		_, changes := manifest.Compare(&was, &now)
		return len(changes) == 0
	})
	if !unchanged {
		return nil
	}
	next.Services = services
	pos := next.Origin(services[first].Name + ".logging")
	return []manifest.Problem{{
		Severity: manifest.Notice, Rule: logDriverPendingRule, Stack: next.Name, File: pos.File, Line: pos.Line,
		Message: "logs are not shipped yet; upgrade all nodes, then commit a change to any service of this stack",
	}}
}
