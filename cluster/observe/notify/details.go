package notify

import (
	"context"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// With these limits, the longest notification still fits into a chat message.
const (
	maxSubject = 120 // bytes
	maxAuthor  = 60  // bytes
	maxLink    = 220 // bytes; a longer one is omitted
	maxLines   = 5   // of a log; fewer if the message would not fit
	maxLine    = 200 // bytes
)

// detailsTimeout bounds how long a fetch that holds the repository's lock can delay a delivery.
const detailsTimeout = 5 * time.Second

// Details supplies what the replicated state lacks. Its functions may be nil.
type Details struct {
	// Commit returns what is known about a commit, and its web address.
	Commit func(ctx context.Context, source state.Source, commit string) (info api.CommitInfo, link string)
	// UI returns the origin of the web UI, or "" if other machines cannot reach it.
	UI func() string
}

// add returns the notifications with their details. These are looked up for each delivery and are never stored.
func (d Details) add(ctx context.Context, v *state.View, due []notification) []notification {
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	ui := ""
	if d.UI != nil {
		ui = d.UI()
	}
	commits := map[[2]string]notification{}
	out := make([]notification, len(due))
	for i, n := range due {
		if source, ok := sourceOf(v, n); ok && d.Commit != nil {
			key := [2]string{source.Name, n.Commit}
			c, known := commits[key]
			if !known {
				info, link := d.Commit(ctx, source, n.Commit)
				name, _, _ := strings.Cut(info.Author, " <")
				c.Subject, c.Author = toLine(info.Subject, maxSubject), toLine(name, maxAuthor)
				c.CommitURL = limitLink(link)
				commits[key] = c
			}
			n.Subject, n.Author, n.CommitURL = c.Subject, c.Author, c.CommitURL
		}
		if ui != "" && v.Stacks.Ref(n.Stack) != nil {
			n.URL = limitLink(ui + "/#/stacks/" + url.PathEscape(n.Stack))
		}
		n.Entry = ""
		out[i] = n
	}
	return out
}

// addLogLines adds what failed tasks wrote last. Like the other details, the lines are never stored.
func addLogLines(ctx context.Context, live api.Live, batch []notification) {
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	for i := range batch {
		n := &batch[i]
		if n.Task == "" {
			continue
		}
		query := api.LogQuery{Stack: n.Stack, Task: n.Task, Tail: maxLines, Failure: true, Masked: true}
		_ = live.Logs(ctx, query, func(l api.LogLine) error { // the notification is due without them too
			n.LogLines = append(n.LogLines, toLine(report.CleanText(string(l.Text)), maxLine))
			return nil
		})
		for len(n.LogLines) > maxLines || len(n.LogLines) > 0 && n.size() > maxChatText {
			n.LogLines = n.LogLines[1:]
		}
	}
}

// sourceOf finds the source of a notification's commit.
func sourceOf(v *state.View, n notification) (state.Source, bool) {
	if n.Commit == "" {
		return state.Source{}, false
	}
	stack, hasStack := v.Stacks.Get(n.Stack)
	for _, e := range v.Sources.All() {
		s := &e.Value
		isNewest := s.Seen.Commit == n.Commit || s.Checks.Revision.Commit == n.Commit
		if !hasStack && isNewest || s.Policy && s.Accepted.Commit == n.Commit {
			return *s, true
		}
	}
	source, ok := v.Sources.Get(stack.Value.Source)
	return source.Value, ok
}

// toLine keeps a commit's text from imitating further lines of a message, or reversing their direction.
func toLine(text string, limit int) string {
	isBreak := func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
	}
	return clip.Fitted(manifest.MaskText(strings.Join(strings.FieldsFunc(text, isBreak), " ")), limit)
}

// limitLink omits a link that is too long, or could end the markup around it.
func limitLink(link string) string {
	if len(link) > maxLink || strings.ContainsAny(link, "<>|` \n") {
		return ""
	}
	return link
}

// omitRepeatedCommits describes each commit once, so that more of its deployments fit into a message.
func omitRepeatedCommits(batch []notification) {
	for i := 1; i < len(batch); i++ {
		if n := &batch[i]; n.Kind == kindDeployed && n.Commit == batch[i-1].Commit {
			n.Subject = ""
			n.Author = ""
			n.CommitURL = ""
		}
	}
}
