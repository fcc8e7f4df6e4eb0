package diag

import (
	"fmt"
	"strings"

	"github.com/agnivade/levenshtein"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxQuoted bounds the bytes of one value in a message.
const maxQuoted = 1000

// Shorten masks a value and truncates it to one short line, for use in a message.
func Shorten(s string) string {
	s, _, cut := strings.Cut(manifest.MaskText(s[:min(len(s), maxQuoted)]), "\n")
	if r := []rune(s); len(r) > 60 {
		s, cut = string(r[:60]), true
	}
	if cut {
		s += "…"
	}
	return s
}

// Plural selects the singular or the plural form for a count.
func Plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// maxSuggestions is the longest list of keys that a message includes. Only a Compose service has more.
const maxSuggestions = 40

// Suggest returns a hint for an unknown key: the nearest known key, or all of them.
func Suggest(key string, known []string) string {
	if best := Nearest(key, known); best != "" {
		return fmt.Sprintf("did you mean %s?", best)
	}
	if len(known) > maxSuggestions {
		return "see docs/reference/compose-keys.md"
	}
	return "expected one of: " + strings.Join(known, ", ")
}

// Nearest returns the known word that is at most two edits away from a key, or "".
func Nearest(key string, known []string) string {
	best, distance := "", 3
	lowerKey := strings.ToLower(key)
	for _, k := range known {
		word := strings.ToLower(k)
		if len(key) >= len(k)+distance || countLacking(lowerKey, word) >= distance {
			continue
		}
		if d := levenshtein.ComputeDistance(lowerKey, word); d < distance {
			best, distance = k, d
		}
	}
	return best
}

// countLacking returns how many letters of a word are nowhere in a key, which is a cheap lower bound of their distance.
func countLacking(key, word string) (count int) {
	for _, letter := range word {
		if !strings.ContainsRune(key, letter) {
			count++
		}
	}
	return count
}
