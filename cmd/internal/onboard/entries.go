package onboard

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file writes the entries of gitops.yaml for formats other than Compose.

// otherEntry is a proposed stack.
type otherEntry struct {
	name, dir string
	keys      string // those that follow its path
	skip      []string
	disabled  string // why it is commented out
	isReduced bool   // it skips objects that need an operator
	// maySubstitute is set unless its files say themselves how placeholders are filled.
	maySubstitute bool
}

type otherEntries []*otherEntry

// disableAlternatives leaves entries that may be the same application, such as overlays, for the user to choose. owners
// counts the names that are taken.
func (entries otherEntries) disableAlternatives(owners map[string]int) {
	for _, e := range entries {
		if e.disabled == "" {
			owners[e.name]++
		}
	}
	for _, e := range entries {
		if e.disabled == "" && owners[e.name] > 1 {
			e.disabled = "another entry may be the same application"
		}
	}
}

var placeholder = regexp.MustCompile(`\$\{\w+\}`)

// amend adds the keys that the errors of the stacks call for, and reports whether there were any.
func (entries otherEntries) amend(stacks []compose.StackSurvey) (isChanged bool) {
	for i := range stacks {
		at := slices.IndexFunc(entries, func(e *otherEntry) bool { return e.name == stacks[i].Name && e.disabled == "" })
		for _, p := range stacks[i].Problems {
			if at >= 0 && p.Severity == manifest.Error && entries[at].amend(p) {
				isChanged = true
			}
		}
	}
	return isChanged
}

func (e *otherEntry) amend(p manifest.Problem) (isChanged bool) {
	skip, isOffered := strings.CutPrefix(p.Subject, "skip:")
	switch {
	case isOffered:
		e.skip = append(e.skip, skip)
		e.isReduced = true
	case e.maySubstitute && placeholder.MatchString(p.Message): // the file is invalid until something fills it in
		e.keys += ", substitute: true"
		e.maySubstitute = false
	default:
		return false
	}
	return true
}

func (entries otherEntries) countDisabled() (n int) {
	for _, e := range entries {
		if e.disabled != "" {
			n++
		}
	}
	return n
}

func (entries otherEntries) text() string {
	var b strings.Builder
	for _, e := range entries {
		indent := "  "
		if e.disabled != "" {
			indent = "  # "
			fmt.Fprintf(&b, "  ## Not enabled, because %s:\n", oneLine(e.disabled))
		}
		if e.isReduced {
			b.WriteString("  ## What this skips needs an operator. Replace it with backup or autoscale under services:.\n")
		}
		keys := e.keys
		if len(e.skip) > 0 {
			keys += ", skip: [" + yamlList(slices.Compact(slices.Sorted(slices.Values(e.skip)))...) + "]"
		}
		fmt.Fprintf(&b, "%s- {name: %s, path: %s, %s}\n", indent, yamlList(e.name), yamlList(e.dir), keys)
	}
	return b.String()
}
