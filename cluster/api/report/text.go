package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Style is an ANSI text attribute. The colors follow the terminal's own palette.
type Style string

// The styles.
const (
	Plain Style = ""
	Bold  Style = "1"
	Good  Style = "32"
	Bad   Style = "31"
	Warn  Style = "33"
	Faint Style = "2"
)

// Paint wraps text in the style's escape sequences if color is true.
func (s Style) Paint(text string, color bool) string {
	if s == Plain || !color || text == "" {
		return text
	}
	return "\x1b[" + string(s) + "m" + text + "\x1b[0m"
}

var severityStyles = map[manifest.Severity]Style{manifest.Error: Bad, manifest.Warn: Warn}

// textWidth is the column at which long descriptions wrap.
const textWidth = 96

// Text writes reports as plain text.
type Text struct {
	Out   io.Writer
	Color bool // use ANSI colors
	Wide  bool // also list the default hardening
	Width int  // at which messages wrap; 0 means [Width]
}

func (t Text) paint(s Style, text string) string { return s.Paint(text, t.Color) }

// marks begin the lines of a plan.
var marks = map[plan.Action]struct {
	sign  string
	style Style
}{
	plan.ActCreate: {"+", Good}, plan.ActStart: {"+", Good}, plan.ActReplace: {"~", Warn},
	plan.ActUpdate:   {"~", Warn},
	plan.ActRollback: {"~", Warn}, plan.ActStop: {"-", Bad}, plan.ActRemove: {"-", Bad},
	plan.ActAccept: {">", Plain},
	plan.ActBlock:  {"!", Bad}, plan.ActFail: {"!", Bad}, plan.ActRefuse: {"!", Bad},
	plan.ActWait: {"?", Warn}, plan.ActFinish: {">", Plain}, plan.ActScale: {"~", Warn},
	api.ActUnknown: {"?", Warn},
}

// subject is what a step is about: the narrowest thing that it names.
func subject(s plan.Step) string {
	switch {
	case s.Volume != "":
		return "volume " + s.Volume
	case s.Task != "":
		return s.Task
	case s.Service != "":
		return s.Stack + "/" + s.Service
	case s.Stack != "":
		return s.Stack
	}
	return "source " + s.Source
}

// Plan writes the steps of a plan, its findings and its verdict.
func (t Text) Plan(p api.Preview) {
	if t.Wide {
		p.Known = nil
	}
	p = withoutKnown(p)
	title := "Plan of " + p.Source
	if p.Revision.Commit != "" {
		title += " " + Commit(p.Revision)
	}
	fmt.Fprintln(t.Out, t.paint(Bold, CleanLine(title)))
	for _, risk := range risks(p) {
		t.Headline(Warn, "WARNING:", risk.text)
		t.Details(Detail{"next", risk.next})
	}
	if len(p.Steps) > 0 {
		fmt.Fprintln(t.Out)
	}
	for _, s := range p.Steps {
		m := marks[s.Action]
		if m.sign == "" {
			m.sign = " "
		}
		line := fmt.Sprintf("%s %-8s %s", m.sign, s.Action, CleanLine(subject(s)))
		if node := cmp.Or(s.NodeName, s.Node); node != "" {
			line += " on " + CleanLine(node)
		}
		fmt.Fprint(t.Out, t.paint(m.style, line))
		if s.Reason.Message != "" {
			fmt.Fprint(t.Out, ": "+Reason(s.Reason))
		}
		fmt.Fprintln(t.Out)
		for _, image := range s.Images {
			fmt.Fprintln(t.Out, "    "+imageText(image))
		}
		for _, line := range placesOf(s) {
			fmt.Fprintln(t.Out, "    "+CleanLine(line))
		}
		if note := describePause(s); note != "" {
			fmt.Fprintln(t.Out, "    "+CleanLine(note))
		}
		for _, warning := range otherWarnings(s) {
			fmt.Fprintln(t.Out, "    "+t.paint(Warn, "warning: ")+Reason(warning))
		}
		for _, f := range fieldsOf(p, s) {
			t.writeField(f)
		}
	}
	t.writeAbout(p)
	for _, note := range notesOf(p) {
		fmt.Fprintf(t.Out, "\n%s\n", CleanLine(note))
	}
	fmt.Fprintf(t.Out, "\n%s\n%s\n", counts(p), t.paint(verdictStyle(p), verdictOf(p)))
}

// placesOf are a line for each node that gets tasks of a step's service, by what people call it, and one for those that have no place. In a cluster of one node, there is
// nothing to tell.
func placesOf(s plan.Step) []string {
	type way struct{ to, from, why string }
	slots := map[way][]int{}
	for _, p := range s.Places {
		w := way{cmp.Or(p.Name, p.Node), p.From, p.Why}
		slots[w] = append(slots[w], p.Slot)
	}
	ways := slices.SortedFunc(maps.Keys(slots), func(a, b way) int {
		return cmp.Or(cmp.Compare(none(a.to), none(b.to)), cmp.Compare(a.to, b.to), cmp.Compare(a.from, b.from),
			cmp.Compare(a.why, b.why))
	})
	var out []string
	for _, w := range ways {
		line := "on " + w.to + ": " + numbered(slots[w])
		switch {
		case w.to == "":
			line = "cannot start: " + numbered(slots[w])
		case w.from != "":
			line += ", from " + w.from
		}
		if w.why != "" {
			line += ", because " + w.why
		}
		out = append(out, line)
	}
	return out
}

func none(s string) int {
	if s == "" {
		return 1
	}
	return 0
}

// numbered names tasks by their slots, which are sorted: tasks 1, 4-6.
func numbered(slots []int) string {
	text := "tasks "
	if len(slots) == 1 {
		text = "task "
	}
	for i := 0; i < len(slots); {
		end := i
		for end+1 < len(slots) && slots[end+1] == slots[end]+1 {
			end++
		}
		if end == i+1 {
			end = i
		}
		if i > 0 {
			text += ", "
		}
		text += strconv.Itoa(slots[i])
		if end > i {
			text += "-" + strconv.Itoa(slots[end])
		}
		i = end + 1
	}
	return text
}

// writeAbout tells what else there is to know before a plan is accepted.
func (t Text) writeAbout(p api.Preview) {
	section := func(title string, n int) bool {
		if n > 0 {
			fmt.Fprintf(t.Out, "\n%s\n", t.paint(Bold, title))
		}
		return n > 0
	}
	if section("Charts", len(p.Charts)) {
		for _, c := range p.Charts {
			fmt.Fprintf(t.Out, "  %s\n", CleanLine(describeChart(c)))
		}
	}
	if section("Data", len(p.Data)) {
		for _, d := range p.Data {
			fmt.Fprintf(t.Out, "  %s: %s\n", CleanLine(d.Name), CleanLine(d.Message))
		}
	}
	if section("Policy", len(p.Findings)) {
		t.Problems(p.Findings)
	}
	if problems := otherProblems(p); section("Problems", len(problems)) {
		t.Problems(problems)
	}
	if t.Wide && section("Default hardening (with the line that overrides it)", len(p.Hardening)) {
		t.writeHardening(p.Hardening)
	}
}

// writeHardening lists restrictions, each once with the services of a stack that it holds for, and below it the line that gives it back.
func (t Text) writeHardening(hs []api.Hardening) {
	type restriction struct{ stack, value, giveBack string }
	var order []restriction
	services := map[restriction][]string{}
	for _, h := range hs {
		r := restriction{h.Stack, h.Value, h.GiveBack}
		if services[r] == nil {
			order = append(order, r)
		}
		services[r] = append(services[r], h.Service)
	}
	for _, r := range order {
		of := CleanLine(r.stack + ": " + strings.Join(services[r], ", "))
		fmt.Fprintf(t.Out, "  %s\n%s\n      %s\n", t.paint(Bold, of),
			indented(Wrap(CleanLine(r.value), textWidth), "    "), t.paint(Faint, CleanLine(r.giveBack)))
	}
}

// indented puts a margin before each line.
func indented(text, margin string) string {
	return margin + strings.ReplaceAll(text, "\n", "\n"+margin)
}

// fieldsOf returns the changed fields of a step, masked, and named as in the stack's files.
func fieldsOf(p api.Preview, s plan.Step) (out []manifest.Change) {
	for _, f := range s.Fields {
		f = f.Mask()
		isCompose := slices.Contains(p.Compose, s.Stack)
		if s.Service != "" && isCompose || strings.HasPrefix(f.Path, "canary") { // other formats have the same steps
			f.Old, f.New = ComposeValue(f.Path, f.Old), ComposeValue(f.Path, f.New)
		}
		out = append(out, api.AsWritten(f, s.Service, isCompose))
	}
	return out
}

// ComposeValue returns the JSON value of a field, with ports in Compose's short syntax, and canary steps as written.
func ComposeValue(path, value string) string {
	if steps, isCanary := canaryValue(path, value); isCanary {
		return steps
	}
	if path == "containerFiles" && value != "" {
		return strconv.FormatBool(value == strconv.Quote(string(manifest.KeepFiles)))
	}
	var ports []manifest.Port
	isList, isOne := path == "ports", strings.HasPrefix(path, "ports[") && strings.HasSuffix(path, "]")
	if isList && json.Unmarshal([]byte(value), &ports) != nil || isOne && json.Unmarshal([]byte("["+value+"]"), &ports) != nil {
		return value
	}
	var list []string
	for _, p := range ports {
		if p.Mode != "" { // the short syntax cannot say it
			return value
		}
		text := strconv.Itoa(int(p.Target))
		if p.Published != 0 {
			text = fmt.Sprintf("%d:%s", p.Published, text)
		} else if p.HostIP != "" {
			text = ":" + text
		}
		if p.HostIP != "" {
			text = net.JoinHostPort(p.HostIP, text)
		}
		list = append(list, strconv.Quote(strings.TrimSuffix(fmt.Sprintf("%s/%s", text, p.Proto()), "/tcp")))
	}
	return cmp.Or(strings.Join(list, ", "), value)
}

func (t Text) writeField(f manifest.Change) {
	effect := ""
	if f.Effect == manifest.InPlace {
		effect = t.paint(Faint, " (in place)")
	}
	fmt.Fprintf(t.Out, "    %s%s\n", CleanLine(f.Path), effect)
	if f.Diff != "" {
		t.Diff(f.Diff, "      ")
		return
	}
	if f.Old != "" {
		fmt.Fprintln(t.Out, t.paint(Bad, "      - "+CleanLine(f.Old)))
	}
	if f.New != "" {
		fmt.Fprintln(t.Out, t.paint(Good, "      + "+CleanLine(f.New)))
	}
}

// Diff writes a unified diff with a margin before each line.
func (t Text) Diff(diff, margin string) {
	styles := map[byte]Style{'-': Bad, '+': Good, '@': Faint, '=': Bold}
	for line := range strings.Lines(CleanText(diff)) {
		fmt.Fprintln(t.Out, margin+t.paint(styles[line[0]], strings.TrimSuffix(line, "\n")))
	}
}

// countHeld counts the steps that wait for something other than an approval.
func countHeld(p api.Preview) (n int) {
	for _, s := range p.Steps {
		if s.Action == plan.ActWait && !s.NeedsApproval() {
			n++
		}
	}
	return n
}

// counts sums a plan up in a sentence.
func counts(p api.Preview) string {
	if p.IsPolicy {
		return policyCounts(p)
	}
	s, held := p.Summary, countHeld(p)
	var parts []string
	for _, n := range []struct {
		n    int
		what string
	}{{s.Create, "to create"}, {s.Replace, "to replace"}, {s.Update, "to update in place"}, {s.Stop, "to stop"}, {s.Remove, "to remove"},
		{s.Blocked, "blocked"}, {s.Failed, "failed"}, {s.Refused, "unable to start"},
		{s.Waiting - held, "waiting for approval"}, {held, "on hold"}, {s.Unknown, "not compared"}} {
		if n.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n.n, n.what))
		}
	}
	switch {
	case len(parts) > 0:
	case p.Empty():
		return "Nothing changes."
	default: // actions of a newer daemon
		return state.Count(len(p.Steps), "step") + "."
	}
	if slices.ContainsFunc(p.Unknowns(), isAwaited) {
		return strings.Join(parts, ", ") + "." + AwaitedImageNote
	}
	return strings.Join(parts, ", ") + "."
}

func policyCounts(p api.Preview) string {
	released := len(p.Steps) - p.Summary.Blocked - p.Summary.Update - p.Summary.Waiting
	switch {
	case isInvalidPolicy(p):
		return "The last valid policy stays in force."
	case p.Denied():
		return "A test or a rule fails, but a merge would still put this policy in force."
	case p.Summary.Blocked+released == 0:
		return "No stack would be blocked or released."
	}
	return fmt.Sprintf("%d would be blocked, %d released.", p.Summary.Blocked, released)
}

// isInvalidPolicy reports whether a policy cannot come into force. A failing test does not prevent that.
func isInvalidPolicy(p api.Preview) bool {
	return slices.ContainsFunc(p.Problems, func(q manifest.Problem) bool {
		return q.Severity == manifest.Error && q.Rule != api.RulePolicyTest
	})
}

func verdictOf(p api.Preview) string {
	switch {
	case p.IsPolicy && isInvalidPolicy(p):
		return "Verdict: invalid."
	case p.IsPolicy && p.Denied():
		return "Verdict: faulty."
	case p.IsPolicy && p.Summary.Waiting > 0:
		return "Verdict: approval required."
	case p.IsPolicy && len(p.Unknowns()) > 0:
		return "Verdict: valid, but not fully checked."
	case p.IsPolicy:
		return "Verdict: valid."
	case p.Denied():
		return "Verdict: denied. Blocked and failed stacks are not deployed; running tasks are unaffected."
	case p.Summary.Waiting > countHeld(p):
		return "Verdict: approval required."
	case p.Summary.Waiting > 0:
		return "Verdict: allowed, but on hold."
	case len(missingImages(p)) > 0:
		return "Verdict: allowed, but an image is missing."
	case slices.ContainsFunc(p.Problems, func(q manifest.Problem) bool { return lacksValue(p, q) }):
		return "Verdict: allowed, but a value is not set."
	case len(p.Unknowns()) > 0:
		return "Verdict: allowed, but not fully checked."
	case len(p.Findings) > 0:
		return "Verdict: allowed, with findings."
	}
	return "Verdict: allowed."
}

func verdictStyle(p api.Preview) Style {
	switch {
	case p.Denied():
		return Bad
	case p.Summary.Waiting+p.Summary.Unknown > 0 || len(p.Findings) > 0 || len(risks(p)) > 0,
		slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return len(otherWarnings(s)) > 0 }):
		return Warn
	}
	return Good
}

// Problems lists problems as compilers do.
func (t Text) Problems(ps []manifest.Problem) {
	for _, p := range ps {
		line := CleanLine(p.String())
		sev := string(p.Severity) + ": "
		fmt.Fprintln(t.Out, strings.Replace(line, sev, t.paint(severityStyles[p.Severity], sev), 1))
	}
}

func describeChart(c api.ChartChange) string {
	change := c.New
	if c.Old != "" {
		change = c.Old + " -> " + cmp.Or(c.New, "removed")
	}
	return c.Stack + ", release " + c.Release + ": " + change
}
