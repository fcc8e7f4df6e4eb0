package report

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of a review comment: forges cut off long ones, and nobody reads them.
const (
	maxSteps  = 100 // rows of one table
	maxFields = 200
	maxText   = 300  // runes of one value
	maxProse  = 2000 // runes of one message

	maxComment = 60_000 // bytes of the whole: GitHub refuses more than 65,536
)

// marker lets a script find the comment again that it wrote before.
const marker = "<!-- gitopsd plan -->"

// Markdown writes a plan as a comment for a pull request. Whatever comes from files, commits or the daemon goes through md or code, so
// that it can neither break out of its place nor bring links, images, mentions or HTML. What a comment has no room for is left out at its end.
func Markdown(w io.Writer, p api.Preview) {
	var whole strings.Builder
	markdownSections(&whole, withoutKnown(p))
	_, _ = io.WriteString(w, fitting(whole.String()))
}

// fitting cuts a comment after a whole line, closes what is open there, and says that there is more.
func fitting(comment string) string { return Truncate(comment, maxComment) }

// Escape returns untrusted text as one line of Markdown without links, HTML or mentions. Backticks mark code.
func Escape(text string) string { return md(text) }

// Code is like [Escape], but formats the text as code.
func Code(text string) string { return code(text) }

// Verdict summarizes a plan in one line that has no text from the repository.
func Verdict(p api.Preview) string {
	verdict, _, _ := strings.Cut(verdictOf(p), ".")
	return verdict + ". " + counts(p)
}

// Truncate shortens Markdown to whole lines within limit bytes, but not below 1,000, and adds a note.
func Truncate(comment string, limit int) string {
	if limit = max(limit, 1000); len(comment) <= limit {
		return comment
	}
	const open, closed = "<details>", "\n</details>\n"
	at := strings.LastIndexByte(comment[:limit-len(closed)-300], '\n') // with room for what is said below
	if strings.HasPrefix(comment[at+1:], "|---") {                     // the line before it is a table's head
		at = strings.LastIndexByte(comment[:at], '\n')
	}
	kept, left := comment[:at+1], comment[at+1:]
	if strings.LastIndex(kept, "\n"+diffStart) > strings.LastIndex(kept, "\n"+diffEnd) {
		kept += diffEnd
	}
	if strings.LastIndex(kept, open) > strings.LastIndex(kept, closed) {
		kept += closed
	}
	return kept + fmt.Sprintf("\n**Truncated**: %s omitted. Run `gitopsctl plan` for the full plan.\n",
		state.Count(strings.Count(left, "\n"), "line"))
}

func markdownSections(w io.Writer, p api.Preview) {
	of := md(p.Source)
	if p.Revision.Commit != "" {
		of += " " + code(Commit(p.Revision))
	}
	sign := "✅"
	if p.Denied() {
		sign = "❌"
	} else if verdictStyle(p) == Warn {
		sign = "⚠️"
	}
	fmt.Fprintln(w, marker)
	// routine gets what is alike for every image update. It is folded if nothing else changes.
	var folded strings.Builder
	routine, isFolded := w, IsImageUpdate(p)
	if isFolded {
		routine = &folded
	}
	fmt.Fprintf(routine, "### %s Plan of %s\n\n", sign, of)
	for _, risk := range risks(p) {
		fmt.Fprintf(w, "⚠️ **%s**\n\n", md(risk.text))
		if risk.next != "" {
			fmt.Fprintf(w, "Next: %s\n\n", md(risk.next))
		}
	}
	for _, unknown := range p.Unknowns() {
		if isFolded && isUnchecked(unknown) {
			fmt.Fprintf(w, "**Note:** %s\n\n", md(unknown.Message))
		}
	}
	markdownImages(w, p.Steps)
	fmt.Fprintf(w, "**%s** %s\n", verdictOf(p), counts(p))
	if len(p.Steps) > 0 {
		fmt.Fprint(routine, "\n| | Action | What | Why |\n|---|---|---|---|\n")
		for _, s := range p.Steps[:min(len(p.Steps), maxSteps)] {
			m := marks[s.Action]
			why := md(api.ShortCommits(s.Reason.Message))
			for _, line := range placesOf(s) {
				why += "<br>" + md(line)
			}
			if note := describePause(s); note != "" && len(s.Images) == 0 {
				why += "<br>" + md(note)
			}
			for _, warning := range otherWarnings(s) {
				why += "<br>**Warning:** " + md(warning.Message)
			}
			fmt.Fprintf(routine, "| %s | %s | %s | %s |\n", code(m.sign), md(string(s.Action)), code(where(s)), why)
		}
		if n := len(p.Steps) - maxSteps; n > 0 {
			fmt.Fprintf(routine, "\nAnd %d more steps.\n", n)
		}
	}
	if len(p.Charts) > 0 {
		fmt.Fprint(w, "\n#### Charts\n\n")
		for _, c := range p.Charts {
			fmt.Fprintf(w, "- %s\n", code(describeChart(c)))
		}
	}
	markdownProblems(w, "Policy", p.Findings)
	markdownProblems(w, "Problems", otherProblems(p))
	if len(p.Data) > 0 {
		fmt.Fprint(w, "\n#### Data\n\n| Stack | Name | What happens |\n|---|---|---|\n")
		for _, d := range p.Data {
			fmt.Fprintf(w, "| %s | %s | %s |\n", code(d.Stack), code(d.Name), md(d.Message))
		}
	}
	for _, note := range notesOf(p) {
		fmt.Fprintf(routine, "\n%s\n", md(note))
	}
	markdownFields(routine, p) // after the findings, so that a long comment loses these first
	if isFolded {
		fmt.Fprintf(w, "\n<details><summary>Full plan</summary>\n\n%s\n</details>\n", &folded)
	}
	if len(p.Hardening) > 0 && len(p.Steps) <= maxSteps {
		fmt.Fprintf(w, "\n<details><summary>%s applied by default</summary>\n\n"+
			"| Service | Setting | Value | Override with |\n|---|---|---|---|\n",
			state.Count(len(p.Hardening), "restriction"))
		for _, h := range p.Hardening {
			setting := strings.TrimPrefix(h.Path, h.Service+".")
			if slices.Contains(p.Compose, h.Stack) {
				setting = api.ComposeKey(h.Service, setting)
			}
			fmt.Fprintf(w, "| %s | %s | %s | %s |\n", code(h.Stack+"/"+h.Service), code(setting), md(h.Value), code(h.GiveBack))
		}
		fmt.Fprint(w, "\n</details>\n")
	}
}

func where(s plan.Step) string {
	if s.Node == "" && s.NodeName == "" {
		return subject(s)
	}
	return subject(s) + " on " + cmp.Or(s.NodeName, s.Node)
}

// markdownFields writes a table of the changed fields for each step, followed by the diffs of its files.
func markdownFields(w io.Writer, p api.Preview) {
	left := maxFields
	for _, s := range p.Steps {
		if len(s.Fields) == 0 {
			continue
		}
		var rows, diffs strings.Builder
		for _, f := range fieldsOf(p, s)[:min(len(s.Fields), left)] {
			if f.Diff != "" {
				diffs.WriteString(f.Diff)
			} else {
				fmt.Fprintf(&rows, "| %s | %s | %s |\n", code(f.Path), code(f.Old), code(f.New))
			}
		}
		fmt.Fprintf(w, "\n#### Changes in %s\n", code(subject(s)))
		if rows.Len() > 0 {
			fmt.Fprintf(w, "\n| Field | Before | After |\n|---|---|---|\n%s", &rows)
		}
		if diffs.Len() > 0 {
			fmt.Fprintf(w, "\n%s%s%s", diffStart, inertDiff.Replace(CleanText(diffs.String())), diffEnd)
		}
		if left -= len(s.Fields); left < 0 {
			fmt.Fprint(w, "\nMore fields differ; `gitopsctl plan` lists them all.\n")
			return
		}
	}
}

const diffStart, diffEnd = "```diff\n", "```\n"

// inertDiff puts an invisible space into what could end a code block, or pass for a marker of the comment.
var inertDiff = strings.NewReplacer("`", "`\u200b", "<!--", "<\u200b!--", "details>", "details\u200b>")

func markdownProblems(w io.Writer, title string, ps []manifest.Problem) {
	if len(ps) == 0 {
		return
	}
	fmt.Fprintf(w, "\n#### %s\n\n| Severity | Rule | Where | What |\n|---|---|---|---|\n", title)
	for _, p := range ps[:min(len(ps), maxSteps)] {
		at := p.Stack
		if p.Service != "" {
			at += "/" + p.Service
		}
		if p.File != "" {
			at = p.File
			if p.Line > 0 {
				at += fmt.Sprintf(":%d", p.Line)
			}
		}
		at = code(at)
		if p.File != "" && p.Service != "" { // an exemption needs both names
			at += "<br>" + code(p.Stack+"/"+p.Service)
		}
		fmt.Fprintf(w, "| %s | %s | %s | %s |\n", md(string(p.Severity)), code(p.Rule), at, md(p.Message))
	}
	if n := len(ps) - maxSteps; n > 0 {
		fmt.Fprintf(w, "\nAnd %d more.\n", n)
	}
}

func short(s string, limit int) string {
	if r := []rune(s); len(r) > limit {
		return string(r[:limit]) + "…"
	}
	return s
}

// md writes text so that Markdown and HTML find nothing of theirs in it. Every letter with a meaning becomes a character reference, which
// both only turn back when they show it. An invisible space breaks mentions, which forges look for in what is shown, too.
// Only text between backticks is formatted, as code.
func md(s string) string {
	var b strings.Builder
	parts := strings.Split(short(CleanLine(s), maxProse), "`")
	for i, part := range parts {
		text := escape(part, len(part))
		switch isQuoted := i%2 == 1; {
		case isQuoted && i < len(parts)-1:
			b.WriteString("<code>" + text + "</code>")
			continue
		case isQuoted: // it is not closed
			b.WriteString("&#96;")
		}
		b.WriteString(strings.ReplaceAll(text, "&#64;", "&#64;\u200b"))
	}
	return b.String()
}

// code writes text as code that stands in a table: HTML's code, since Markdown's own can't hold every letter. Forges link nothing in it.
func code(s string) string {
	if s == "" {
		return ""
	}
	return "<code>" + escape(s, maxText) + "</code>"
}

func escape(s string, limit int) string {
	s = short(CleanLine(s), limit)
	var b strings.Builder
	for i, r := range s {
		switch {
		case strings.ContainsRune("\\`*_[]()<>|&~\"'$@#!", r),
			r == ':' && strings.HasPrefix(s[i:], "://"), // an address becomes a link by itself
			r == '.' && strings.HasSuffix(strings.ToLower(s[:i]), "www"):
			fmt.Fprintf(&b, "&#%d;", r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
