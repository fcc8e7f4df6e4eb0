// Package report formats plans, problems and reasons as text or Markdown, for the terminal, pull
// request comments and notifications. Text from repositories and tasks is untrusted, so every
// formatter escapes it.
package report

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// IsUnsafe reports whether a rune can control a terminal or change the direction of text.
func IsUnsafe(r rune) bool {
	return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || r == '\u2028' || r == '\u2029' || r == '\ufeff' || r == utf8.RuneError
}

// CleanLine makes untrusted text safe to print on one line. Line breaks and tabs become spaces,
// and unsafe runes are escaped.
func CleanLine(s string) string {
	return clean(strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == '\n' || r == '\r' || r == '\t' }), " "))
}

// CleanText is like CleanLine but keeps line breaks.
func CleanText(s string) string {
	lines := strings.Split(s, "\n")
	for i, l := range lines {
		lines[i] = clean(strings.ReplaceAll(strings.TrimSuffix(l, "\r"), "\t", "    "))
	}
	return strings.Join(lines, "\n")
}

func clean(s string) string {
	if strings.IndexFunc(s, IsUnsafe) < 0 {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		switch {
		case !IsUnsafe(r):
			b.WriteRune(r)
		case r == utf8.RuneError:
			b.WriteString("?")
		case r < 0x100:
			fmt.Fprintf(&b, `\x%02x`, r)
		default:
			fmt.Fprintf(&b, `\u%04x`, r)
		}
	}
	return b.String()
}

// Wrap breaks lines that are longer than width between words.
func Wrap(text string, width int) string {
	var out strings.Builder
	for i, line := range strings.Split(text, "\n") {
		if i > 0 {
			out.WriteByte('\n')
		}
		used := 0
		for word := range strings.FieldsSeq(line) {
			length := utf8.RuneCountInString(word)
			switch {
			case used == 0:
			case used+1+length > width:
				out.WriteByte('\n')
				used = 0
			default:
				out.WriteByte(' ')
				used++
			}
			out.WriteString(word)
			used += length
		}
	}
	return out.String()
}

// Reason formats a reason with the ID that `gitopsctl explain` takes.
func Reason(r state.Reason) string {
	text, id := CleanLine(api.ShortCommits(r.Message)), " ["+CleanLine(r.ID)+"]"
	if r.ID == "" {
		return text
	}
	return strings.TrimSuffix(text, id) + id // a problem of a file has it already
}
