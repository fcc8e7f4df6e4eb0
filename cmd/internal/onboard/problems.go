package onboard

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// withoutExampleErrors returns the problems of a stack, except the errors at a line for which the survey has made up a
// value.
func withoutExampleErrors(root string, s *compose.StackSurvey) []manifest.Problem {
	return slices.DeleteFunc(slices.Clone(s.Problems), func(p manifest.Problem) bool {
		if p.Severity != manifest.Error || !filepath.IsLocal(p.File) {
			return false
		}
		text, _ := os.ReadFile(filepath.Join(root, p.File)) // without it, the error stays
		lines := strings.Split(string(text), "\n")
		return p.Line > 0 && p.Line <= len(lines) && slices.ContainsFunc(s.Missing, func(v compose.MissingVariable) bool {
			return v.Plain && strings.Contains(strings.ReplaceAll(lines[p.Line-1], "${", "$"), "$"+v.Name)
		})
	})
}

// findMissingSubnets warns once about each external network that has a fixed address, and no subnet in any stack.
func findMissingSubnets(surveys []compose.StackSurvey) (problems []manifest.Problem) {
	var stacks []*manifest.Stack
	isSettled := map[string]bool{}
	for i := range surveys {
		if s := surveys[i].Stack; s != nil {
			stacks = append(stacks, s)
			for _, n := range s.Networks {
				isSettled[n.Name] = isSettled[n.Name] || n.Subnet != ""
			}
		}
	}
	for _, s := range stacks {
		for i := range s.Services {
			for _, a := range s.Services[i].Networks {
				if a.IPv4 == "" || isSettled[a.Network] {
					continue
				}
				isSettled[a.Network] = true
				pos := s.Origin(s.Services[i].Name + ".networks[" + a.Network + "]")
				problems = append(problems, manifest.Problem{
					Severity: manifest.Warn, Rule: "address", Stack: s.Name, Service: s.Services[i].Name, File: pos.File, Line: pos.Line,
					Message: fmt.Sprintf("fixed address %s needs the subnet of the external network %s; %s",
						a.IPv4, a.Network, manifest.SubnetAdvice(s.Name, a.Network, a.IPv4)),
				})
			}
		}
	}
	return problems
}
