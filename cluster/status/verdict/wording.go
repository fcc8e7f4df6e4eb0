package verdict

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lays out messages for people. It decides nothing but which words go on which line.

// SplitAdvice divides a message into what happened and what to do about it. The advice starts with the first clause
// that is an instruction, outside of parentheses and quotes. For the message of a reason, use [SplitReason].
func SplitAdvice(message string) (cause, advice string) {
	cause, advice = state.Reason{Message: message}.Split()
	return cause, lowerFirst(advice)
}

// SplitReason divides the message of a reason into what happened and what to do about it, with short commit IDs.
func SplitReason(why state.Reason) (cause, advice string) {
	cause, advice = why.Split()
	return ShortCommits(cause), lowerFirst(ShortCommits(advice))
}

// lowerFirst starts a sentence in lower case, unless its first word is an abbreviation.
func lowerFirst(text string) string {
	if len(text) < 2 || text[0] < 'A' || text[0] > 'Z' || text[1] >= 'A' && text[1] <= 'Z' {
		return text
	}
	return strings.ToLower(text[:1]) + text[1:]
}

// revisionText matches what [manifest.Revision.String] returns for a commit.
var revisionText = regexp.MustCompile(`(?:([^\s@(]+)@|\b)sha(?:1|256):([0-9a-f]{8})\b`)

// ShortCommits replaces the revisions in a message, such as main@sha1:8d641cd1, with [manifest.Revision.Short].
func ShortCommits(message string) string {
	return revisionText.ReplaceAllStringFunc(message, func(text string) string {
		parts := revisionText.FindStringSubmatch(text)
		return manifest.Revision{Ref: parts[1], Commit: parts[2]}.Short()
	})
}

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
		cause, advice := c.splitMessage()
		c.Cause = strings.TrimSuffix(cause, " ["+c.Reason+"]")
		c.Cause = strings.TrimPrefix(strings.TrimPrefix(c.Cause, c.Title+": "), c.Subject+": ")
		if c.Reason == catalog.TaskNodeAwaited && advice != "" { // the other ways give up data
			advice = "bring the node back if you can; otherwise, " + advice
		}
		action := c.Action
		if c.Reason == catalog.PolicyDenied && strings.Contains(advice, "`gitopsctl explain ") { // the rule says it itself
			action = ""
		}
		c.Next = joinAdvice(advice, action, c.Next)
	}
	return c
}

func (c Concern) splitMessage() (cause, advice string) {
	return SplitReason(state.Reason{Message: c.Message, Next: c.advice})
}

// quote sets the message to that of a reason, after a prefix.
func (c *Concern) quote(prefix string, why state.Reason) {
	c.Message = prefix + why.Message
	c.advice = why.Next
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
