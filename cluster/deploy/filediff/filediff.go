// Package filediff formats changes of mounted files as unified diffs with secrets masked.
package filediff

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/sergi/go-diff/diffmatchpatch"

	"github.com/gitopsd/gitopsd/cluster/internal/filemask"
)

// Limits of a diff.
const (
	MaxSize  = 256 << 10 // bytes of a file whose content is compared
	MaxFiles = 20        // of one mount

	maxLines     = 200 // of one file's diff
	maxLine      = 300 // runes
	contextLines = 2
)

// Note is the diff of a file whose content is not shown.
func Note(name, why string) string { return "=== " + name + " (" + why + ")\n" }

// Unified returns a line that starts with "=== " and names the file, followed by the hunks of a unified diff.
func Unified(name string, before, after []byte) string {
	isBinary := func(data []byte) bool { return !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0 }
	switch {
	case max(len(before), len(after)) > MaxSize:
		return Note(name, "too large to show")
	case isBinary(before) || isBinary(after):
		return Note(name, "binary")
	case filemask.IsSecretFile(name):
		return Note(name, "not shown: it is named like a secret")
	}
	lines := hunks(compare(splitLines(before), splitLines(after)))
	if more := len(lines) - maxLines; more > 0 {
		lines = append(lines[:maxLines], fmt.Sprintf("@@ %d more lines @@", more))
	}
	return strings.Join(append([]string{"=== " + name}, lines...), "\n") + "\n"
}

func splitLines(data []byte) (lines []string) {
	for line := range bytes.Lines(data) {
		lines = append(lines, string(line))
	}
	return lines
}

// line is a masked line with its sign and the numbers of the lines before it.
type line struct {
	sign     byte
	text     string
	old, new int
}

// compare matches the real lines and returns the masked ones, so a changed secret still appears as a change.
func compare(before, after []string) (out []line) {
	const firstCode = 0x10000 // above the surrogates; two files of MaxSize have fewer lines than there are runes
	codes := map[string]rune{}
	encode := func(lines []string) (encoded []rune) {
		for _, text := range lines {
			if codes[text] == 0 {
				codes[text] = rune(firstCode + len(codes))
			}
			encoded = append(encoded, codes[text])
		}
		return encoded
	}
	maskedBefore, maskedAfter := filemask.Lines(before), filemask.Lines(after)
	i, j := 0, 0
	for _, d := range diffmatchpatch.New().DiffMainRunes(encode(before), encode(after), false) {
		for range utf8.RuneCountInString(d.Text) {
			switch d.Type {
			case diffmatchpatch.DiffDelete:
				out = append(out, line{'-', maskedBefore[i], i, j})
				i++
			case diffmatchpatch.DiffInsert:
				out = append(out, line{'+', maskedAfter[j], i, j})
				j++
			default:
				text := maskedAfter[j]
				if text != maskedBefore[i] { // it is a secret on one side
					text = filemask.Stars
				}
				out = append(out, line{' ', text, i, j})
				i, j = i+1, j+1
			}
		}
	}
	return out
}

// hunks returns the changed lines with their context, each run after a header with its first line numbers.
func hunks(lines []line) (out []string) {
	shown := -2 // index of the last line in out
	for i, l := range lines {
		isNear := false
		for _, near := range lines[max(i-contextLines, 0):min(i+contextLines+1, len(lines))] {
			isNear = isNear || near.sign != ' '
		}
		if !isNear {
			continue
		}
		if shown != i-1 {
			out = append(out, fmt.Sprintf("@@ -%d +%d @@", l.old+1, l.new+1))
		}
		out, shown = append(out, fmt.Sprintf("%c%.*s", l.sign, maxLine, l.text)), i
	}
	return out
}
