package filemask

import (
	"regexp"
	"slices"
	"strings"
)

var (
	envFile     = regexp.MustCompile(`(?i)\.env(rc)?([._-][^/]*)?$`)
	composeFile = regexp.MustCompile(`(^|/)(docker-)?compose[^/]*\.ya?ml$`)
	// reference matches a setting whose whole value is a variable or the path of a mounted secret.
	reference = regexp.MustCompile(`^[\s"'-]*[\w.-]+["']?\s*[:=]\s*["']?(\$\{\w+\}|/run/secrets/[\w.-]+)["',\s]*$`)
	// secretsKey starts the names and declarations of secrets in a Compose file.
	secretsKey = regexp.MustCompile(`^\s*secrets:\s*(\[[\w\s,.-]*\])?\s*$`)
	// secretUse matches what such a block has besides inline content.
	secretUse = regexp.MustCompile(`^\s*(- [\w.-]+|[\w.-]+:( *\{(external: true|file: [\w./-]+)\})?|` +
		`(- )?(source|target|uid|gid|mode|file|external|name|environment): \S+)\s*$`)
	secretKind = regexp.MustCompile(`\bkind["']?\s*:\s*["']?Secret\b`)
	dataKey    = regexp.MustCompile(`\b(data|stringData)["']?\s*:`)
)

// IsEnvFile reports whether a file's name is that of an env file.
func IsEnvFile(name string) bool { return envFile.MatchString(name) }

// Committed masks a file of a repository like [Lines], and also the data of Kubernetes Secrets. It keeps the lines that
// only refer to a secret. It reports whether it masked anything.
func Committed(name, text string) (string, bool) {
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	out := Lines(lines)
	for i, line := range lines {
		if reference.MatchString(line) && strings.TrimSpace(out[i]) != Stars {
			out[i] = line
		}
	}
	if composeFile.MatchString(name) {
		forBlocks(lines, secretsKey, func(i int, isKey bool) {
			if isKey && strings.TrimSpace(out[i]) != Stars || !isKey && secretUse.MatchString(lines[i]) {
				out[i] = lines[i]
			}
		})
	}
	for start := 0; start < len(lines); {
		end := start + 1
		for end < len(lines) && !strings.HasPrefix(lines[end], "---") {
			end++
		}
		maskSecretData(lines[start:end], out[start:end])
		start = end
	}
	return strings.Join(out, "\n"), !slices.Equal(lines, out)
}

// maskSecretData hides the data of a YAML or JSON document if that has a Secret.
func maskSecretData(lines, out []string) {
	if !slices.ContainsFunc(lines, secretKind.MatchString) {
		return
	}
	forBlocks(lines, dataKey, func(i int, isKey bool) {
		if !isKey {
			out[i] = lines[i][:indentOf(lines[i])] + Stars
		} else if at := dataKey.FindStringIndex(out[i]); len(at) == 2 && strings.TrimSpace(out[i][at[1]:]) != "" {
			out[i] = out[i][:at[1]] + " " + Stars
		}
	})
}

// forBlocks visits each line that matches key, and the lines that are indented below it.
func forBlocks(lines []string, key *regexp.Regexp, visit func(i int, isKey bool)) {
	keyIndent := -1
	for i, line := range lines {
		switch indent := indentOf(line); {
		case indent == len(line):
		case keyIndent >= 0 && (indent > keyIndent || line[indent] == '#'):
			visit(i, false)
		case key.MatchString(line):
			keyIndent = indent
			visit(i, true)
		default:
			keyIndent = -1
		}
	}
}

func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " \t")) }
