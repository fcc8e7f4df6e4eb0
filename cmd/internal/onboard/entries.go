package onboard

import (
	"context"
	"fmt"
	"io/fs"
	"os"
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
	substitutes   bool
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

// amend changes the entries as the errors of their stacks call for, and reports whether it did.
func (entries otherEntries) amend(stacks []compose.StackSurvey, root fs.FS) (isChanged bool) {
	for i := range stacks {
		at := slices.IndexFunc(entries, func(e *otherEntry) bool { return e.name == stacks[i].Name && e.disabled == "" })
		if at >= 0 && entries[at].amend(stacks[i].Problems, root) {
			isChanged = true
		}
	}
	return isChanged
}

// amendDisabled amends the entries that are commented out, so that each loads once it is enabled.
func (entries otherEntries) amendDisabled(ctx context.Context, o compose.Options) {
	for _, e := range entries {
		if e.disabled == "" {
			continue
		}
		enabled := *e
		enabled.disabled = ""
		for isChanged := true; isChanged; {
			o.Settings = []byte(settingsText(nil, otherEntries{&enabled}.text()) + "discover: false\n")
			stacks, _, err := compose.Survey(ctx, o)
			isChanged = err == nil && otherEntries{&enabled}.amend(stacks, os.DirFS(o.Root))
		}
		enabled.disabled = e.disabled
		*e = enabled
	}
}

// amend skips what the errors offer to skip. For a file with an error and a placeholder it tries substitute, which
// stays only if the stack then loads.
func (e *otherEntry) amend(problems []manifest.Problem, root fs.FS) (isChanged bool) {
	substituted := e.substitutes
	for _, p := range problems {
		skip, isOffered := strings.CutPrefix(p.Subject, "skip:")
		switch {
		case p.Severity != manifest.Error:
		case isOffered:
			isChanged = isChanged || !slices.Contains(e.skip, skip)
			e.skip = append(e.skip, skip)
			e.isReduced = true
		case substituted:
			e.substitutes = false
			e.maySubstitute = false
		case e.maySubstitute && hasPlaceholder(root, p.File):
			e.substitutes = true
		}
	}
	return isChanged || e.substitutes != substituted
}

func hasPlaceholder(root fs.FS, file string) bool {
	if info, err := fs.Stat(root, file); err != nil || info.Size() > maxSniffed {
		return false
	}
	data, err := fs.ReadFile(root, file)
	return err == nil && placeholder.Match(data)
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
		if e.substitutes {
			keys += ", substitute: true"
		}
		if len(e.skip) > 0 {
			keys += ", skip: [" + yamlList(slices.Compact(slices.Sorted(slices.Values(e.skip)))...) + "]"
		}
		fmt.Fprintf(&b, "%s- {name: %s, path: %s, %s}\n", indent, yamlList(e.name), yamlList(e.dir), keys)
	}
	return b.String()
}
