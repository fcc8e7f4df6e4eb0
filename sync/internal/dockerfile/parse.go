// Package dockerfile finds the images that a Dockerfile reads, for policy to review. BuildKit is denied all other
// images, so a construct that is misread here fails the build instead of evading the review.
package dockerfile

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/plain"
)

var (
	parserDirective = regexp.MustCompile(`^\s*#\s*([a-zA-Z]+)\s*=\s*(.+?)\s*$`)
	// stableFrontend matches the syntax directives that BuildKit's built-in frontend satisfies.
	stableFrontend = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile(:(latest|1[.\d]*))?(@sha256:\w+)?$`)
	heredocWord    = regexp.MustCompile(`^\d*<<(-?)\s*([^<]+)$`)
	shellWord      = regexp.MustCompile(`(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|<<\s*|\S)+`)
	hasHeredocs    = regexp.MustCompile(`(?i)^(run|copy|add|onbuild)$`)
	fromFlag       = regexp.MustCompile(`(?i)^--(?:mount=(?:.*,)?)?from=([^,]+)`)
	unquote        = strings.NewReplacer(`"`, "", "'", "")
)

// File is a parsed Dockerfile.
type File struct {
	Text         string // without a syntax directive for the stable frontend
	frontend     string
	instructions []instruction
}

type instruction struct {
	line  int
	name  string // upper case
	words []string
}

// Error is a problem of a Dockerfile. Line is 0 if it concerns the whole file.
type Error struct {
	Line    int
	message string
}

func (e *Error) Error() string { return e.message }

// Parse splits a Dockerfile into instructions.
func Parse(text string) File {
	var d File
	lines, escape := strings.Split(plain.Text(text), "\n"), `\`
	builtin, end := -1, 0
	for ; end < len(lines) && parserDirective.MatchString(lines[end]); end++ {
		m := parserDirective.FindStringSubmatch(lines[end])
		switch key := strings.ToLower(m[1]); {
		case key == "escape":
			escape = m[2]
		case key == "syntax" && stableFrontend.MatchString(m[2]):
			builtin = end
		case key == "syntax":
			d.frontend = m[2]
		}
	}
	if builtin >= 0 { // a comment after the other directives preserves the line numbers
		lines = slices.Delete(slices.Insert(lines, end, "#"), builtin, builtin+1)
	}
	d.Text, d.instructions = strings.Join(lines, "\n"), splitInstructions(lines, escape)
	return d
}

func splitInstructions(lines []string, escape string) (out []instruction) {
	var joined strings.Builder
	first, next := 0, 0 // next is the first line after the here-documents
	mayEnd := true      // false after an unterminated here-document, on which BuildKit has the verdict
	for i, line := range lines {
		if trimmed := strings.TrimSpace(line); i < next || trimmed == "" || trimmed[0] == '#' {
			continue
		}
		first = cmp.Or(first, i+1)
		line, continues := strings.CutSuffix(strings.TrimRight(line, " \t\r"), escape)
		if joined.WriteString(line); continues {
			continue
		}
		words := shellWord.FindAllString(joined.String(), -1)
		next = i + 1
		for _, word := range words {
			if m := heredocWord.FindStringSubmatch(word); m != nil && mayEnd && hasHeredocs.MatchString(words[0]) {
				length := heredocLength(lines[next:], strings.ReplaceAll(unquote.Replace(m[2]), `\`, ""), m[1] == "-")
				next, mayEnd = next+length, length > 0
			}
		}
		out = append(out, instruction{first, strings.ToUpper(words[0]), words[1:]})
		joined.Reset()
		first = 0
	}
	return out
}

// heredocLength counts the lines of a here-document with its terminator, or returns 0 if it has none.
func heredocLength(lines []string, terminator string, stripsTabs bool) int {
	return 1 + slices.IndexFunc(lines, func(line string) bool {
		line = strings.TrimRight(line, "\r")
		return line == terminator || stripsTabs && strings.TrimLeft(line, "\t") == terminator
	})
}
