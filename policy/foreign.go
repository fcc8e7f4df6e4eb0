package policy

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes the policies of other programs, which protect nothing here.

var foreignFormats = []struct {
	pattern *regexp.Regexp
	message string
}{
	{
		regexp.MustCompile(`(?m)^- +(required_engine_version:|(rule|macro):.*\n(\s.*\n)*? +condition:)`),
		"Falco rules have no effect; list the programs that each service may run in " + RuntimeFile,
	},
	{
		regexp.MustCompile(`(?m)^[^#\n]*\bkind"?: *["']?PodSecurityPolicy\b`),
		"a PodSecurityPolicy has no effect; set `sets: {restricted: enforce}` in " + SettingsFile,
	},
}

// Notices names the equivalent of each Falco or PodSecurityPolicy file in a policy source, for at most 20 files. Such a
// file does not keep the policy from coming into force.
func Notices(fsys fs.FS) (notices []manifest.Problem) {
	_ = fs.WalkDir(fsys, ".", func(name string, d fs.DirEntry, err error) error { // LoadSource reports its errors
		switch {
		case err != nil || len(notices) == maxUnread:
			return fs.SkipAll
		case d.IsDir() && isSkipped(name):
			return fs.SkipDir
		}
		if notice := describeForeign(fsys, name); notice != nil {
			notices = append(notices, *notice)
		}
		return nil
	})
	return notices
}

// describeForeign returns the notice for a file of another program, or nil.
func describeForeign(fsys fs.FS, name string) *manifest.Problem {
	if settingsFiles[name] != nil || !slices.Contains([]string{".yaml", ".yml", ".json"}, path.Ext(name)) {
		return nil
	}
	text, _ := readLimited(fsys, name, MaxYAMLSize) // an unreadable file gets no notice
	for _, format := range foreignFormats {
		if at := format.pattern.FindIndex(text); at != nil {
			return &manifest.Problem{
				Severity: manifest.Notice, Rule: "policy/foreign-file", Message: format.message,
				File: name, Line: 1 + bytes.Count(text[:at[0]], []byte("\n")),
			}
		}
	}
	return nil
}
