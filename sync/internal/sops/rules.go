package sops

import (
	"regexp"
	"slices"
	"strings"
)

// encryptionRule returns whether SOPS encrypts the value at a path. A file has one rule, which applies to a value if it
// matches any of the keys that lead to it. Rules about comments are not evaluated, and require nothing.
func (f *File) encryptionRule() func(path string) bool {
	rule := func(encrypts bool, matches func(key string) bool) func(string) bool {
		return func(path string) bool {
			return slices.ContainsFunc(strings.Split(strings.TrimSuffix(path, ":"), ":"), matches) == encrypts
		}
	}
	for _, kind := range []string{"encrypted", "unencrypted"} {
		if suffix := f.metadata[kind+"_suffix"]; suffix != "" {
			return rule(kind == "encrypted", func(key string) bool { return strings.HasSuffix(key, suffix) })
		}
		if text := f.metadata[kind+"_regex"]; text != "" {
			pattern, err := regexp.Compile(text)
			return rule(kind == "encrypted", func(key string) bool { return err == nil && pattern.MatchString(key) })
		}
		if f.metadata[kind+"_comment_regex"] != "" {
			return func(string) bool { return false }
		}
	}
	return func(string) bool { return true }
}
