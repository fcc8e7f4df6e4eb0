package manifest

import (
	"slices"
	"strconv"
	"strings"
)

// minRedacted is the shortest text that is hidden. Shorter text would also match ordinary words.
const minRedacted = 4

// Redactor hides known secret values in a program's output. The zero value hides nothing.
type Redactor struct {
	//inplace:ok it never leaves the Redactor
	texts []string // longest first
}

// Add registers each line of a value, plain and quoted.
func (r *Redactor) Add(value string) {
	for line := range strings.Lines(value) {
		if line = strings.TrimSpace(line); len(line) >= minRedacted {
			quoted := strconv.Quote(line)
			r.texts = append(r.texts, line, quoted[1:len(quoted)-1])
		}
	}
	slices.SortFunc(r.texts, func(a, b string) int { return len(b) - len(a) })
}

// Redact replaces the registered values in text with asterisks.
func (r *Redactor) Redact(text string) string {
	for _, secret := range r.texts {
		text = strings.ReplaceAll(text, secret, "***")
	}
	return text
}
