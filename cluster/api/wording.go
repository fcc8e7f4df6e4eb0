package api

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api/explain"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
)

// This file lays out messages for people. It is the only one that reads their wording, and it decides nothing but
// which words go on which line.

// adviceStart matches a clause that tells the reader what to do.
var adviceStart = regexp.MustCompile("^(: (push a fix|check its|contact an)|[;.] (`gitopsctl |(?i:add|bring|change|" +
	"check|choose|commit|contact|correct|create|declare|define|delete|did you mean|enable|fix|free|give|if|increase|" +
	"install|join|look|lower|make|mount|move|omit|pass|push|put|raise|remove|rename|replace|restart it|restore|retry|" +
	"review|run|see|set|specify|split|start|stop|to|try|upgrade|usage:|use|wait|write)[ ,]))")

// SplitAdvice divides a message into what happened and what to do about it. The advice starts with the first clause
// that is an instruction, outside of parentheses and quotes.
func SplitAdvice(message string) (cause, advice string) {
	depth, quote := 0, rune(0)
	for i, r := range message {
		switch {
		case r == quote:
			quote = 0
		case quote != 0:
		case r == '`', r == '"':
			quote = r
		case r == '(':
			depth++
		case r == ')':
			depth = max(0, depth-1)
		case depth == 0 && strings.ContainsRune(";.:", r) && adviceStart.MatchString(message[i:]):
			return message[:i], lowerFirst(message[i+len("; "):])
		}
	}
	return message, ""
}

// lowerFirst starts a sentence in lower case, unless its first word is an abbreviation.
func lowerFirst(text string) string {
	if len(text) < 2 || text[0] < 'A' || text[0] > 'Z' || text[1] >= 'A' && text[1] <= 'Z' {
		return text
	}
	return strings.ToLower(text[:1]) + text[1:]
}

// revisionText matches what [manifest.Revision.String] returns for a commit.
var revisionText = regexp.MustCompile(`(?:[^\s@(]+@|\b)sha(?:1|256):([0-9a-f]{8})\b`)

// ShortCommits replaces the revisions in a message, such as main@sha1:8d641cd1, with their commit IDs.
func ShortCommits(message string) string { return revisionText.ReplaceAllString(message, "$1") }

// Described returns the concern with a Title, a Cause and a Next step, derived from its reason and message where it
// has none, as from a daemon up to 0.3.0.
func (c Concern) Described() Concern {
	if c.Title == "" {
		entry, _ := explain.Of(c.Reason)
		c.Title = lowerFirst(cmp.Or(entry.Title, "needs attention"))
		if c.Subject != "cluster" && c.Subject != "" {
			c.Title = c.Subject + ": " + c.Title
		}
	}
	if c.Cause == "" {
		cause, advice := SplitAdvice(ShortCommits(c.Message))
		c.Cause = strings.TrimSuffix(cause, " ["+c.Reason+"]")
		c.Cause = strings.TrimPrefix(strings.TrimPrefix(c.Cause, c.Title+": "), c.Subject+": ")
		if c.Reason == rollout.ReasonAway && advice != "" { // the other ways give up data
			advice = "bring the node back if you can; otherwise, " + advice
		}
		c.Next = joinAdvice(advice, c.Action, c.Next)
	}
	return c
}

// joinAdvice joins steps, without those that an earlier one includes.
func joinAdvice(steps ...string) (all string) {
	for _, step := range steps {
		if !strings.Contains(all, step) {
			all = strings.TrimPrefix(strings.TrimSuffix(all, ".")+"; "+step, "; ")
		}
	}
	return all
}
