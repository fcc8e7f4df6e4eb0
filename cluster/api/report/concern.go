package report

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Width is the number of columns that messages fit into.
const Width = 100

// Commit returns the short name of a revision, or "".
func Commit(r manifest.Revision) string { return r.Short() }

// Hang returns the prefix and the text, broken into lines of at most width columns, the later ones after the margin.
// Code in backticks stays on one line if it can, so that a command can be copied. Longer words are not broken.
func Hang(prefix, text, margin string, width int) string {
	var lines []string
	line, isEmpty := prefix, true
	for _, word := range words(text, width-len(margin)) {
		if !isEmpty && utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > width {
			lines, line, isEmpty = append(lines, line), margin, true
		}
		if !isEmpty {
			line += " "
		}
		line, isEmpty = line+word, false
	}
	return strings.Join(append(lines, line), "\n")
}

// words splits text at spaces, but not within code of up to limit bytes. It never splits a gitopsctl command, whose
// first line could run without the remaining flags.
func words(text string, limit int) (out []string) {
	for fields := strings.Fields(text); len(fields) > 0; {
		n := 1
		isCommand := fields[0] == "`gitopsctl"
		for code := fields[0]; strings.Count(code, "`")%2 == 1; n++ {
			if n == len(fields) || !isCommand && len(code)+1+len(fields[n]) > limit {
				n = 1
				break
			}
			code += " " + fields[n]
		}
		out, fields = append(out, strings.Join(fields[:n], " ")), fields[n:]
	}
	return out
}

// Detail is a labeled line below a headline.
type Detail struct{ Label, Text string }

// Details returns what there is to say below the title of a described concern.
func Details(c api.Concern) (out []Detail) {
	if c.Cause == c.Title {
		c.Cause = ""
	}
	all := []Detail{{"update", c.Update}, {"commit", shortenCommit(c.Commit)}}
	if len(c.Findings) == 0 {
		all = append(all, Detail{"cause", c.Cause})
	}
	for _, finding := range c.Findings {
		all = append(all, Detail{"cause", finding})
	}
	all = append(all, Detail{"now", c.Now}, Detail{"affects", state.ListSome(c.Affects)}, Detail{"hint", c.Hint}, Detail{"next", c.Next})
	for _, d := range all {
		if d.Text != "" {
			out = append(out, d)
		}
	}
	return out
}

// shortenCommit abbreviates the ID in a text that may go on with the subject.
func shortenCommit(text string) string {
	id, subject, _ := strings.Cut(text, " ")
	return strings.TrimSpace(fmt.Sprintf("%.8s %s", id, subject))
}

// Details writes indented lines whose texts are aligned.
func (t Text) Details(details ...Detail) {
	const margin = "           "
	for _, d := range details {
		if d.Text != "" {
			label := fmt.Sprintf("  %-*s", len(margin)-2, d.Label+":")
			fmt.Fprintln(t.Out, Hang(label, CleanLine(d.Text), margin, cmp.Or(t.Width, Width)))
		}
	}
}

// Headline writes a label in a style, and a text that continues on indented lines.
func (t Text) Headline(style Style, label, text string) {
	line := Hang(label+" ", CleanLine(text), "    ", cmp.Or(t.Width, Width))
	fmt.Fprintln(t.Out, t.paint(style, label)+line[len(label):])
}

var severityLabels = map[api.Severity]struct {
	text  string
	style Style
}{
	api.SeverityCritical: {"CRITICAL:", Bold + ";" + Bad}, api.SeverityError: {"ERROR:", Bad},
	api.SeverityWarning: {"WARNING:", Warn},
}

// Concern writes a headline with the severity, the title and the reason ID, and below it the cause and the next step.
// A note is only its message.
func (t Text) Concern(c api.Concern) {
	label, ok := severityLabels[c.Severity]
	if !ok {
		t.Headline(Plain, "Note:", Reason(c.AsReason()))
		return
	}
	c = c.Described()
	t.Headline(label.style, label.text, Reason(state.Reason{ID: c.Reason, Message: c.Title}))
	if isOutage := c.IsCrash() || c.Reason == catalog.RouteErrors; isOutage && !c.Since.IsZero() {
		t.Details(Detail{"since", c.Since.UTC().Format(time.RFC3339) + Margin(c.Margin)})
	}
	t.Details(Details(c)...)
}

// Margin returns the remark that follows the start of an outage, if polling leaves that uncertain by some seconds.
func Margin(d manifest.Duration) string {
	switch {
	case d.Std() < 5*time.Second:
		return ""
	case d.Std() < time.Minute:
		return fmt.Sprintf(" (began up to %.0fs earlier)", d.Std().Seconds())
	}
	return fmt.Sprintf(" (began up to %.0fm earlier)", math.Ceil(d.Std().Minutes()))
}

// isCauseAt reports whether the colon at a position of an error introduces its cause, and not a list of names.
func isCauseAt(text string, at int) bool {
	return !isInQuotes(text, at) && !strings.HasSuffix(text[:at], "; available")
}

// isInQuotes reports whether a position of a text is between backticks or double quotes.
func isInQuotes(text string, at int) bool {
	return strings.Count(text[:at], "`")%2 == 1 || strings.Count(text[:at], `"`)%2 == 1
}

// Error writes an error after a label. One that is too long for a line is divided into a headline, its cause and the
// next step.
func (t Text) Error(label, message string) {
	width := cmp.Or(t.Width, Width)
	message, more, _ := strings.Cut(api.ShortCommits(CleanText(message)), "\n")
	fits := func(text string) bool { return len(label)+1+utf8.RuneCountInString(text) <= width }
	if fits(message) {
		fmt.Fprintln(t.Out, label, message)
	} else {
		headline, next := api.SplitAdvice(message)
		cause := ""
		for at := len(headline); !fits(headline) && at > 0; {
			if at = strings.LastIndex(headline[:at], ": "); at > 0 && fits(headline[:at]) && isCauseAt(headline, at) {
				headline, cause = headline[:at], headline[at+len(": "):]
			}
		}
		t.Headline(Plain, label, headline)
		t.Details(Detail{"cause", cause}, Detail{"next", next})
	}
	for line := range strings.Lines(more) { // these may be aligned, or a program's output
		fmt.Fprintln(t.Out, strings.TrimSuffix(line, "\n"))
	}
}
