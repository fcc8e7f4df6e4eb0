package git

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sergi/go-diff/diffmatchpatch"
)

// hunk replaces the lines from start up to end of the original text.
type hunk struct {
	start, end int
	text       string
}

// mergeText merges two versions of a text by line. As in Git, different changes that overlap or touch
// are a conflict.
func mergeText(origin, ours, theirs string) (merged string, ok bool) {
	lines := slices.Collect(strings.Lines(origin))
	hunks := slices.Concat(diffLines(origin, ours), diffLines(origin, theirs))
	slices.SortFunc(hunks, func(a, b hunk) int { return cmp.Compare(a.start, b.start) })
	var out strings.Builder
	done := 0
	for i, h := range slices.Compact(hunks) {
		if i > 0 && h.start <= done {
			return "", false
		}
		out.WriteString(strings.Join(lines[done:h.start], "") + h.text)
		done = h.end
	}
	return out.String() + strings.Join(lines[done:], ""), true
}

func diffLines(before, after string) (hunks []hunk) {
	const firstSymbol = 0x10000 // above the surrogates; files within maxEdited cannot use up the rest
	symbols := map[string]rune{}
	encode := func(text string) (out []rune) {
		for line := range strings.Lines(text) {
			if symbols[line] == 0 {
				symbols[line] = firstSymbol + rune(len(symbols))
			}
			out = append(out, symbols[line])
		}
		return out
	}
	at := 0
	rest := slices.Collect(strings.Lines(after))
	for _, d := range diffmatchpatch.New().DiffMainRunes(encode(before), encode(after), false) {
		n := utf8.RuneCountInString(d.Text)
		if d.Type == diffmatchpatch.DiffEqual || n == 0 {
			at += n
			rest = rest[n:]
			continue
		}
		if len(hunks) == 0 || hunks[len(hunks)-1].end != at {
			hunks = append(hunks, hunk{start: at, end: at})
		}
		h := &hunks[len(hunks)-1]
		if d.Type == diffmatchpatch.DiffDelete {
			at += n
			h.end = at
		} else {
			h.text += strings.Join(rest[:n], "")
			rest = rest[n:]
		}
	}
	return hunks
}

// similarity returns the percentage of the longer text that consists of shared lines.
func similarity(a, b string) int {
	unmatched := map[string]int{}
	shared := 0
	for line := range strings.Lines(a) {
		unmatched[line]++
	}
	for line := range strings.Lines(b) {
		if unmatched[line] > 0 {
			unmatched[line]--
			shared += len(line)
		}
	}
	return 100 * shared / max(len(a), len(b), 1)
}
