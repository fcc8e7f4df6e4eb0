package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IgnoresComposeFile reports whether a notice marks a stack that was deployed without COMPOSE_FILE.
// The released version stored it under a rule that covers other keys too, so only its first word
// identifies it. The renderer repeats that word for as long as it ignores the setting.
func IgnoresComposeFile(p manifest.Problem) bool {
	return p.Rule == "key-no-effect" && strings.HasPrefix(p.Message, "COMPOSE_FILE ")
}

// WithDeferralNotices adds the earlier notices that keep formerly ignored settings inactive. They must
// outlast a failed rendering or a policy denial, or the next accepted revision would replace tasks.
func WithDeferralNotices(problems, earlier []manifest.Problem) []manifest.Problem {
	for _, p := range earlier {
		defersLogs := p.Rule == logDriverPendingRule || ignoredLogDriver.MatchString(p.Message)
		defersFiles := IgnoresComposeFile(p) && !slices.ContainsFunc(problems, IgnoresComposeFile)
		isDeferral := showsDormantKeys(p) || showsLateKeys(p) || defersLogs || defersFiles
		if (isDeferral || p.Rule == manifest.RuleExposed) && !slices.Contains(problems, p) {
			problems = append(problems, p)
		}
	}
	return problems
}

// NoticeAt returns a notice about a field of a service or container, such as ".mounts[/data]".
func NoticeAt(stack *manifest.Stack, service, field, rule, message string) manifest.Problem {
	pos := stack.Origin(service + field)
	return manifest.Problem{
		Severity: manifest.Notice, Rule: rule, Stack: stack.Name, Service: service, File: pos.File, Line: pos.Line, Message: message,
	}
}
