package report

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func bumpPlan() api.Preview {
	p := planOf(plan.Step{
		Action: plan.ActReplace, Stack: "shop", Service: "web", LastDown: manifest.Duration(12 * time.Second),
		Fields:   []manifest.Change{{Path: "containers[web].image", Old: "a", New: "b"}},
		Images:   []plan.ImageChange{{Text: "`app`, version `1` to `2`", Source: "github.com/acme/app"}},
		Warnings: []state.Reason{{ID: forecast.ReasonDowntime, Message: "shop/web is " + pauseNote, Cause: state.Cause{Summary: "it is needed"}}},
	})
	p.Checkpoints = []string{"If shop/web fails, the data of shop/db is not restored."}
	return p
}

func TestImageUpdateFoldsWhatAlwaysHolds(t *testing.T) {
	shown, folded, _ := strings.Cut(markdownOf(bumpPlan()), "<details>")
	const pause = "down until its new tasks are ready, last time for 12s; it is needed"
	want := marker + "\n**Update shop/web:** <code>app</code>, version <code>1</code> to <code>2</code> " +
		"([releases](https://github.com/acme/app/releases))<br>" + pause + "\n\n**Verdict: allowed.** 1 to replace.\n\n"
	if shown != want || !strings.Contains(folded, "is not restored") || strings.Contains(folded, pauseNote) {
		t.Errorf("got\n%s\nand folded\n%s", shown, folded)
	}
	var text strings.Builder
	Text{Out: &text}.Plan(bumpPlan())
	if want := "    app, version 1 to 2 (https://github.com/acme/app/releases)\n    " + pause; !strings.Contains(text.String(), want) {
		t.Errorf("got\n%s", &text)
	}
}

func TestChangedImageOpensItsComment(t *testing.T) {
	p := bumpPlan()
	p.Steps[0].Warnings = []state.Reason{{ID: api.ReasonImageChanged, Message: "It runs as `7`"}}
	if got := markdownOf(p); !strings.HasPrefix(got, marker+"\n⚠️ **It runs as <code>7</code>**\n\n**Update") {
		t.Errorf("got\n%s", got)
	}
}

func TestUnusualImageUpdateFoldsNothing(t *testing.T) {
	for name, change := range map[string]func(*api.Preview){
		"other field": func(p *api.Preview) { p.Steps[0].Fields[0].Path = "containers[web].env[image]" },
		"warning":     func(p *api.Preview) { p.Steps[0].Warnings[0].ID = "files.replaced" },
		"denial":      func(p *api.Preview) { p.Summary.Blocked = 1 },
		"downgrade":   func(p *api.Preview) { p.Checkpoints = []string{"shop/web" + api.NoteOlderImage} },
		"removal":     func(p *api.Preview) { p.Steps = append(p.Steps, plan.Step{Action: plan.ActRemove}) },
		"guard": func(p *api.Preview) {
			p.Steps = append(p.Steps, plan.Step{Action: plan.ActWait, Reason: state.Reason{ID: "data.starts-empty"}})
		},
	} {
		p := bumpPlan()
		change(&p)
		if got := markdownOf(p); strings.Contains(got, "<details>") || !strings.Contains(got, "[releases]") {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func TestOnlyRepositoriesOnKnownForgesAreLinked(t *testing.T) {
	for source, want := range map[string]string{
		"github.com/acme/app/tree/main/docker": "https://github.com/acme/app/releases",
		"github.com:acme/app":                  "https://github.com/acme/app/releases",
		"codeberg.org/acme/app":                "https://codeberg.org/acme/app/releases",
		"gitlab.com/acme/team/app/-/tree/main": "https://gitlab.com/acme/team/app/-/releases",
		"github.com.example.org/acme/app":      "",
		"example.org/github.com/acme/app":      "",
		"github.com/acme":                      "",
		"github.com/../app":                    "",
		"github.com/acme/app)[x](y":            "",
		"github.com/acme/app\n# heading":       "",
	} {
		if want == "" {
			want = " (source " + code(source) + ")"
		}
		if got := describeSource(source, "%s", code); got != want {
			t.Errorf("%q: got %q, want %q", source, got, want)
		}
	}
}

func TestFailedLookupIsANoteAtTheTop(t *testing.T) {
	p := bumpPlan()
	p.Steps[0].Warnings = []state.Reason{{ID: api.ReasonImageUnchecked, Message: "its registry is unreachable"}}
	shown, _, _ := strings.Cut(markdownOf(p), "<details>")
	if !strings.HasPrefix(shown, marker+"\n**Note:** its registry is unreachable\n\n**Update") || strings.Contains(shown, "|") {
		t.Errorf("got\n%s", shown)
	}
}

func TestCommitOfThePlanIsAFoldedNote(t *testing.T) {
	p := bumpPlan()
	p.Problems = []manifest.Problem{{Severity: manifest.Notice, Rule: "plan.head-commit", Message: "another commit"}}
	shown, folded, _ := strings.Cut(markdownOf(p), "<details>")
	if strings.Contains(shown, "Problems") || !strings.Contains(folded, "another commit") {
		t.Errorf("got\n%s\nand folded\n%s", shown, folded)
	}
}
