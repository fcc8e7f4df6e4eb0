package service

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

const settingsHeader = `# Settings of the gitopsd service. Every flag of "gitopsd run" has a variable:
# --log-level is GITOPSD_LOG_LEVEL. Restart the service to apply changes; containers keep running.
`

// Quoting follows systemd's EnvironmentFile, which unlike a shell or dotenv never expands variables.
var (
	escape    = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")
	unescape  = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\$`, "$", "\\`", "`")
	backslash = regexp.MustCompile(`\\(.)`)
)

// ReadSettings returns the GITOPSD_ variables of an environment file as NAME=VALUE. The last
// assignment of a name counts, and a missing file has none. Values must fit on one line.
func ReadSettings(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the service settings: %w", err)
	}
	variables := map[string]string{}
	for i, line := range strings.Split(string(text), "\n") {
		name, raw := splitAssignment(line)
		if !strings.HasPrefix(name, "GITOPSD_") {
			continue
		}
		value, ok := unquote(raw)
		if !ok {
			return nil, fmt.Errorf(`%s:%d: invalid value; write %s="value" on one line`, path, i+1, name)
		}
		variables[name] = name + "=" + value
	}
	return slices.Sorted(maps.Values(variables)), nil
}

// splitAssignment returns an empty name for a line without an equals sign.
func splitAssignment(line string) (name, value string) {
	name, value, ok := strings.Cut(line, "=")
	if !ok {
		return "", ""
	}
	return strings.TrimSpace(name), strings.TrimSpace(value)
}

func unquote(raw string) (string, bool) {
	if rest, ok := strings.CutPrefix(raw, "'"); ok {
		return strings.CutSuffix(rest, "'")
	}
	if rest, ok := strings.CutPrefix(raw, `"`); ok {
		value, closed := strings.CutSuffix(rest, `"`)
		return unescape.Replace(value), closed
	}
	return backslash.ReplaceAllString(raw, "$1"), !strings.HasSuffix(raw, `\`)
}

// UpdateSettings sets variables in an environment file and keeps all other lines. An empty value
// removes the variable. Only root can read the result, as it may contain a join token.
func UpdateSettings(path string, values map[string]string) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(settingsHeader)
	} else if err != nil {
		return fmt.Errorf("read the service settings: %w", err)
	}
	lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if strings.ContainsAny(values[name], "\r\n") {
			return fmt.Errorf("%s: the value must not contain a line break", name)
		}
		assigns := func(line string) bool { other, _ := splitAssignment(line); return other == name }
		at := slices.IndexFunc(lines, assigns)
		if at < 0 {
			at = len(lines)
		}
		lines = slices.DeleteFunc(lines, assigns)
		if values[name] != "" {
			lines = slices.Insert(lines, at, name+`="`+escape.Replace(values[name])+`"`)
		}
	}
	return writeFile(path, strings.NewReader(strings.Join(lines, "\n")+"\n"), 0o600)
}
