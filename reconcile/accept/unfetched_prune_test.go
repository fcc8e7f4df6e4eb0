package accept_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// submoduleIntake builds a revision from words: NAME=DIR is a stack, NAME!DIR is a stack that fails
// to render, and KIND:DIR is a tree notice.
func submoduleIntake(w *world.World, text string) accept.Intake {
	in := w.RoutedIntake("fleet", world.RoutedStacks("one two three")) // keeps removals within the budget
	b := in.Bundle
	for word := range strings.FieldsSeq(text) {
		at := strings.IndexAny(word, "=!:")
		name, dir := word[:at], word[at+1:]
		switch word[at] {
		case ':':
			b.Problems = append(b.Problems,
				manifest.Problem{Severity: manifest.Notice, Rule: manifest.RuleTree + name, File: dir})
			continue
		case '=':
			b.Stacks = append(b.Stacks, world.OneService(name, 1))
		}
		b.Found = append(b.Found, manifest.FoundStack{Name: name, Dir: dir})
	}
	return in
}

func TestPruningInSubmodules(t *testing.T) {
	const listed, unlisted, plain = "submodule:lib shop=lib/app", "submodule:lib", "shop=lib/app"
	for name, c := range map[string]struct {
		commits []string
		pruned  bool
	}{
		"entry removed":             {[]string{listed, unlisted}, true},
		"at the submodule's root":   {[]string{"submodule:lib shop=lib", unlisted}, true},
		"nested":                    {[]string{listed + " submodule:lib/app", unlisted + " submodule:lib/app"}, true},
		"removed after a failure":   {[]string{listed, unlisted + " shop!lib/app", unlisted}, true},
		"never rendered":            {[]string{unlisted + " shop!lib/app", unlisted}, true},
		"unrelated failure":         {[]string{listed + " x=x", unlisted + " x!x"}, true},
		"became a submodule":        {[]string{plain, unlisted, unlisted}, false},
		"became a submodule again":  {[]string{listed, plain, unlisted}, false},
		"listed but never fetched":  {[]string{plain, unlisted + " shop!lib/app", unlisted}, false},
		"failed fetch hides a name": {[]string{listed, unlisted + " app!lib/app", unlisted + " app!lib/app"}, false},
		"failed fetch by a link":    {[]string{listed, unlisted + " link!link"}, false},
		"broken, then a submodule":  {[]string{"shop!lib/app", unlisted, unlisted}, false},
		"collision":                 {[]string{listed, unlisted + " collision:lib/app"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.OneNode(t)
			for _, commit := range c.commits {
				in := submoduleIntake(w, commit)
				w.Propose(accept.Revision(w.View(), in))
				if again := accept.Revision(w.View(), in); !again.Empty() {
					t.Errorf("accepting %q again changes the state: %v", commit, again.Steps)
				}
				w.Rest(func(*state.View) {})
			}
			e, exists := w.View().Stacks.Get("shop")
			if exists == c.pruned || (exists && e.Value.Wanted.Decision != state.DecisionFailed) {
				t.Fatalf("exists = %v: %+v", exists, e.Value.Wanted)
			}
			w.Propose(accept.Revision(w.View(), submoduleIntake(w, unlisted)))
			if n := w.View().Records.Len(); c.pruned && n > 0 {
				t.Errorf("%d records outlive the stack", n)
			}
		})
	}
}
