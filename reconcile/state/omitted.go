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

	TagRange string `json:"tagRange,omitempty" since:"14"`
	WaitFor  string `json:"waitFor,omitempty" since:"14"`
}

// Flags returns the flags that restore the settings, given the ref that the source follows without them. It returns ""
// if they make no difference.
func (o OmittedSettings) Flags(ref string) string {
	var flags []string
	if o.Branch != "" && strings.TrimPrefix(o.Branch, "refs/heads/") != strings.TrimPrefix(ref, "refs/heads/") {
		flags = append(flags, "--branch", o.Branch)
	}
	for _, setting := range [][2]string{
		{"--tag", o.Tag}, {"--tag-range", o.TagRange}, {"--path", o.Path}, {"--verify", o.Verify}, {"--wait-for", o.WaitFor},
	} {
		for value := range strings.Lines(setting[1]) {
			flags = append(flags, setting[0], strings.TrimSuffix(value, "\n"))
		}
	}
	for i, word := range flags {
		flags[i] = manifest.ShellWord(word)
	}
	return strings.Join(flags, " ")
}

// Restore returns a source with these settings, with which its accepted revision was read.
func (o OmittedSettings) Restore(s Source) Source {
	s.Branch = cmp.Or(o.Branch, s.Branch)
	s.Tag = cmp.Or(o.Tag, s.Tag)
	s.TagRange = cmp.Or(o.TagRange, s.TagRange)
	s.Path = cmp.Or(o.Path, s.Path)
	s.Verify = cmp.Or(o.Verify, s.Verify)
	s.Signers = cmp.Or(o.Signers, s.Signers)
	s.WaitFor = cmp.Or(o.WaitFor, s.WaitFor)
	return s
}
