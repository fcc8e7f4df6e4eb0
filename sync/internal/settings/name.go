package settings

import (
	"fmt"
	"regexp"
	"strings"
)

// MaxNameLength is the longest name of a stack or service, which must fit a DNS label.
const MaxNameLength = 63

var invalidNameChars = regexp.MustCompile(`[^a-z0-9_-]+`)

// NormalizeName turns a text into a stack name, as Compose does with a directory name.
func NormalizeName(s string) string {
	return strings.TrimLeft(invalidNameChars.ReplaceAllString(strings.ToLower(s), ""), "_-")
}

// IsStackName reports whether a name is valid for a stack.
func IsStackName(name string) bool {
	return name != "" && NormalizeName(name) == name && len(name) <= MaxNameLength
}

// UnusedName shortens a name to the limit, numbers it if it is taken, and marks the result as taken.
func UnusedName(name string, isTaken map[string]bool) string {
	unique := name[:min(len(name), MaxNameLength)]
	for n := 2; isTaken[unique]; n++ {
		unique = fmt.Sprintf("%.*s-%d", MaxNameLength-len("-10000"), name, n)
	}
	isTaken[unique] = true
	return unique
}
