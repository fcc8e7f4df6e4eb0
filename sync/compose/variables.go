package compose

import (
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Interpolate replaces the variables of a text by Compose's rules. A required variable without a value becomes empty.
func Interpolate(text string, lookup func(name string) (value string, isSet bool)) (string, error) {
	return variables.Substitute(text, lookup)
}

// ParseVars reads a file in the syntax of .env into vars. Values may refer to earlier lines and to
// entries that vars already has. Errors name the file and line, and never quote a value.
func ParseVars(file string, data []byte, vars map[string]string) error {
	return envfile.ParseVars(file, data, vars)
}

// ParseEnvFile is like [ParseVars], but returns only the file's own variables, sorted. References are
// resolved in outer first. It also returns the lines that refer to an unset variable.
func ParseEnvFile(file string, data []byte, outer map[string]string) ([]manifest.Variable, []int, error) {
	return envfile.ParseSorted(file, data, outer)
}
