package state

import (
	"cmp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// OmittedSettings are the former settings of a source that was added again without them. The source waits for approval
// until they return.
type OmittedSettings struct {
	Branch  string `json:"branch,omitempty"`
	Tag     string `json:"tag,omitempty"`
	Path    string `json:"path,omitempty"`
	Verify  string `json:"verify,omitempty"`
	Signers string `json:"signers,omitempty"`
}

// Flags returns the flags that restore the settings, given the ref that the source follows without them. It returns ""
// if they make no difference.
func (o OmittedSettings) Flags(ref string) string {
	var flags []string
	if o.Branch != "" && strings.TrimPrefix(o.Branch, "refs/heads/") != strings.TrimPrefix(ref, "refs/heads/") {
		flags = append(flags, "--branch", o.Branch)
	}
	if o.Tag != "" {
		flags = append(flags, "--tag", o.Tag)
	}
	if o.Path != "" {
		flags = append(flags, "--path", o.Path)
	}
	if o.Verify != "" {
		flags = append(flags, "--verify", o.Verify)
	}
	for i, word := range flags {
		flags[i] = ShellWord(word)
	}
	return strings.Join(flags, " ")
}

// Restore returns a source with these settings, with which its accepted revision was read.
func (o OmittedSettings) Restore(s Source) Source {
	s.Branch = cmp.Or(o.Branch, s.Branch)
	s.Tag = cmp.Or(o.Tag, s.Tag)
	s.Path = cmp.Or(o.Path, s.Path)
	s.Verify = cmp.Or(o.Verify, s.Verify)
	s.Signers = cmp.Or(o.Signers, s.Signers)
	return s
}

// ShellWord quotes an argument of an advised command, if a shell would split or expand it.
func ShellWord(text string) string { return manifest.ShellWord(text) }
