// Package explain documents every reason ID, and every rule that a problem in a file can name: what it means and what
// the user can do. Policy rules are not here, because they describe themselves
// ([github.com/gitopsd/gitopsd/policy.Rule]).
//
// The texts are in the Markdown files, each under a heading `## id: title`. A test scans the whole program for IDs. It
// fails on an ID without a text, and on a text without an ID. An ID that only earlier releases gave has just a title.
package explain

import (
	"embed"
	"slices"
	"strings"
	"sync"
)

//go:embed *.md
var pages embed.FS

// Entry is the explanation of an ID.
type Entry struct {
	ID    string `json:"id"`
	Title string `json:"title"` // a short sentence that names no specific object
	Text  string `json:"text"`  // paragraphs: the meaning and the remediation
}

var entries = sync.OnceValue(func() []Entry {
	var text strings.Builder
	files, _ := pages.ReadDir(".") // reading embedded files cannot fail
	for _, file := range files {
		page, _ := pages.ReadFile(file.Name())
		if _, body, found := strings.Cut("\n"+string(page), "\n## "); found {
			text.WriteString("\n## " + body)
		}
	}
	return parse(text.String())
})

// All lists the entries by id.
func All() []Entry { return slices.Clone(entries()) }

// Of finds the entry of an id.
func Of(id string) (Entry, bool) {
	i, ok := slices.BinarySearchFunc(entries(), id, func(e Entry, id string) int { return strings.Compare(e.ID, id) })
	if !ok {
		return Entry{}, false
	}
	return entries()[i], true
}

func parse(text string) []Entry {
	var out []Entry
	for _, section := range strings.Split("\n"+text, "\n## ")[1:] {
		head, body, _ := strings.Cut(section, "\n")
		id, title, _ := strings.Cut(head, ": ")
		body, _, _ = strings.Cut(body, "\n# ") // the heading of the next chapter
		out = append(out, Entry{ID: id, Title: strings.TrimSpace(title), Text: strings.TrimSpace(body)})
	}
	slices.SortFunc(out, func(a, b Entry) int { return strings.Compare(a.ID, b.ID) })
	return out
}
