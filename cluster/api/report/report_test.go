package report

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCleanLine(t *testing.T) {
	for in, want := range map[string]string{
		"plain":                     "plain",
		"a\nb\tc":                   "a b c",
		"\x1b[31mred\x1b]0;x\a":     `\x1b[31mred\x1b]0;x\x07`,
		"c1 \u009b31m":              `c1 \x9b31m`,
		"evil\u202egnp.exe":         `evil\u202egnp.exe`,
		"bad \xff utf-8":            "bad ? utf-8",
		"ünïcödé stays 日本 as it is": "ünïcödé stays 日本 as it is",
	} {
		if got := CleanLine(in); got != want {
			t.Errorf("CleanLine(%q) = %q, want %q", in, got, want)
		}
	}
}

func FuzzClean(f *testing.F) {
	f.Add("a\x1b[2J\u009b\u202e\xff")
	f.Fuzz(func(t *testing.T, s string) {
		for _, r := range CleanLine(s) {
			if IsUnsafe(r) {
				t.Fatalf("CleanLine(%q) lets %U pass", s, r)
			}
		}
	})
}

// A plan of any size is a comment that GitHub takes: the first lines of it, with nothing cut in its middle, and a word that there is more.
func TestMarkdownFitsIntoAComment(t *testing.T) {
	var p api.Preview
	for i := range 120 {
		s := plan.Step{Action: plan.ActReplace, Stack: "shop", Service: fmt.Sprintf("web%d", i), Reason: state.Reason{Message: strings.Repeat("*", 3*i)}}
		for j := range 3 {
			s.Fields = append(s.Fields, manifest.Change{Path: fmt.Sprintf("containers[%d].image", j), Old: strings.Repeat("|", 100), New: "x"})
		}
		p.Steps = append(p.Steps, s)
		if testing.Short() && i%20 != 19 { // rendering every size takes seconds
			continue
		}
		var whole, out strings.Builder
		markdownSections(&whole, p)
		Markdown(&out, p)
		got := out.String()
		kept, _, cut := strings.Cut(got, "\n**Truncated**")
		rest, prefix := strings.CutPrefix(whole.String(), strings.TrimSuffix(kept, "\n</details>\n"))
		if len(got) > maxComment || strings.Count(got, "<details>") != strings.Count(got, "</details>") || cut != (whole.Len() > maxComment) || !prefix || strings.HasPrefix(rest, "|---") {
			t.Fatalf("%d steps are %d bytes of %d; they end with\n%s", len(p.Steps), len(got), whole.Len(), got[max(0, len(got)-500):])
		}
	}
}

// FuzzMarkdown: nothing that a file or a commit says gets a meaning in a comment, except as code.
func FuzzMarkdown(f *testing.F) {
	f.Add("</code><script>alert(1)</script>")
	f.Add("[x](javascript:alert(1)) ![i](http://h/i.png) @all | `a` \n# b")
	f.Fuzz(func(t *testing.T, s string) {
		out := regexp.MustCompile("<code>([^<]*)</code>").ReplaceAllString(md(s), " $1 ")
		if i := strings.IndexAny(out, "<>[]()|`*_\\\n\"'@!~$"); i >= 0 {
			t.Fatalf("md(%q) = %q lets %q pass", s, out, out[i])
		}
		if strings.Contains(out, "://") {
			t.Fatalf("md(%q) = %q holds an address", s, out)
		}
	})
}

func Example_counts() {
	fmt.Println(counts(api.Preview{Summary: api.Summary{Create: 1, Remove: 2, Waiting: 1}}))
	// Output: 1 to create, 2 to remove, 1 waiting for approval.
}
