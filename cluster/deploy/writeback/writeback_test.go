package writeback

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNewerTags(t *testing.T) {
	tags := strings.Fields("latest 1 1.10 1.2.0 1.9.0 1.10.0 1.11.0-rc1 2.0.0 1.9.0-slim b-9-ff b-10-aa b-11-` " +
		"15 15.2 15.2-alpine 15.3-bookworm v1.2.3-ls44 v1.2.3-ls46 v1.2.3-ls100")
	for _, c := range [][4]string{
		{"^1", "", "1.2.0", "1.10.0 1.9.0"},
		{"^1", "", "1.2", "1.10"},
		{"^1", "", "2.0.0", ""},
		{"^1", "", "1.2.0-slim", "1.9.0-slim"},
		{"^15", "", "15.1-alpine", "15.2-alpine"},
		{"^15", "", "15-alpine", ""},
		{"^15.0-0", "", "15.1", "15.2"},
		{"^1.10.0-0", "", "1.11.0-beta.2", "1.11.0-rc1"},
		{"^1", `v(.*)-ls\d+`, "v1.2.3-ls45", "v1.2.3-ls100 v1.2.3-ls46"},
		{"^1.10.0-0", "", "1.10.0", "1.11.0-rc1"},
		{"^1", "(.*)-slim", "1.2.0-slim", "1.9.0-slim"},
		{"", `b-(\d+)-.*`, "b-8-00", "b-10-aa b-9-ff"},
	} {
		got, err := newerTags(manifest.ImageUpdate{Semver: c[0], Pattern: c[1]}, c[2], tags)
		if err != nil || strings.Join(got, " ") != c[3] {
			t.Errorf("%q: %v, %v", c, got, err)
		}
	}
}

func TestBuildNumbersAreCompared(t *testing.T) {
	for _, c := range [][3]string{
		{"4.0.15.2941-ls290", "4.0.15.999-ls291 4.0.15.2941-ls1000 4.0.16.1-ls299 4.0.17 4.0.17.1", "4.0.16.1-ls299 4.0.15.2941-ls1000"},
		{"1.8.1-ls82", "1.8.1-ls81 1.8.2-ls83 1.8.3 1.8.3-develop-ls90 14.3.9-ls7", "1.8.2-ls83"},
		{"1.2.3.9", "1.2.3.8 1.2.3.10 1.2.4 1.2.4.0-ls1", "1.2.3.10"},
		{"1.2.3.5-rc1", "1.2.3.4 1.2.3.5", "1.2.3.5"},
		{"1.2.3", "1.2.3.1 1.2.4-ls1", ""},
		{"1.2.3-pg15", "1.2.3-pg16 1.2.4-pg16 1.2.4-pg15", "1.2.4-pg15"},
		{"1.2.3-alpine3.19-ls1", "1.2.3-alpine3.20-ls2 1.2.3-alpine3.19-ls2", "1.2.3-alpine3.19-ls2"},
	} {
		got, err := newerTags(manifest.ImageUpdate{Semver: "*"}, c[0], strings.Fields(c[1]))
		if err != nil || strings.Join(got, " ") != c[2] {
			t.Errorf("%s: got %v, %v, want %s", c[0], got, err, c[2])
		}
	}
}

func TestRulesThatCannotCompareAreReported(t *testing.T) {
	for _, c := range [][4]string{
		{"^4", "", "4.0.14.2939.1", "could be a downgrade"},
		{"^4", "", "latest", "could be a downgrade"},
		{"", `1\.\d+\.\d+`, "1.27-alpine", "could be a downgrade"},
		{"", `v(\d+)`, "v1", "matches none of the 2 tags"},
	} {
		got, err := newerTags(manifest.ImageUpdate{Semver: c[0], Pattern: c[1]}, c[2], []string{"4.0.9", "1.26.3"})
		if len(got) > 0 || !strings.Contains(fmt.Sprint(err), c[3]) {
			t.Errorf("%q: %v, %v", c, got, err)
		}
	}
}

// world is a cluster state, a registry and a repository with one rule.
type world struct {
	control.State
	Repositories
	t       *testing.T
	state   *state.State
	now     time.Time
	rule    manifest.ImageUpdate
	digests map[string]string // by tag
	pushed  string
	pushErr error
	forge   oneProposal
}

func newWorld(t *testing.T, rule manifest.ImageUpdate) *world {
	rule.Stack, rule.Service, rule.Image = "shop", "web", "r/a:1"
	w := &world{t: t, state: state.New(), now: time.Unix(1e9, 0), rule: rule, digests: map[string]string{"1": "d1"}}
	w.apply(state.Set("s", state.Source{Name: "s", Accepted: manifest.Revision{Ref: "main", Commit: "c"}}))
	return w
}

func (w *world) apply(changes ...state.Change) {
	if _, err := w.Propose(w.t.Context(), state.Command{Items: []state.Item{changes}}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	cmd.Format, cmd.Term = state.Format, 1
	data, _ := state.Encode(cmd)
	return w.state.Apply(w.View().Index+1, 1, data)
}

func (w *world) View() *state.View { return w.state.View() }
func (w *world) Now() plan.Now     { return plan.Now{Log: w.now} }

func (w *world) Rules(string) (string, manifest.Automation) {
	return "c", manifest.Automation{ImageUpdates: []manifest.ImageUpdate{w.rule}}
}

func (w *world) Push(_ context.Context, c Change) error {
	w.pushed = c.Images["web"]
	return w.pushErr
}

func (w *world) Tags(context.Context, string) ([]string, error) {
	return slices.Collect(maps.Keys(w.digests)), nil
}

func (w *world) Resolve(_ context.Context, image, _ string) (string, error) {
	_, tag, _ := splitImage(image)
	return w.digests[tag], nil
}

// expect lets an hour pass and runs the rule as a new leader would.
func (w *world) expect(pushed string) {
	w.t.Helper()
	w.now, w.pushed = w.now.Add(time.Hour), ""
	c := controller{State: w, repos: w, registry: w, records: updates}
	if _, err := c.pass(w.t.Context(), w.View()); err != nil || w.pushed != pushed {
		w.t.Fatalf("pushed %q, want %q; error %v", w.pushed, pushed, err)
	}
}

func TestMinimumAgeCountsPerDigest(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{
		Semver: "*", MinAge: manifest.Duration(time.Hour), Mode: manifest.UpdateCommit,
	})
	w.digests["2"] = "first"
	w.expect("")
	w.digests["2"] = "replaced"
	w.expect("")
	w.digests["3"] = "d3"
	w.expect("r/a:2")
	w.expect("r/a:3")
	w.expect("")
}

func TestDigestIsPushedAgainAfterALostRace(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Digest: true, Mode: manifest.UpdateCommit})
	w.pushErr = ErrBranchMoved
	w.expect("r/a:1@d1")
	w.pushErr = nil
	w.expect("r/a:1@d1")
	w.rule.Image = w.pushed
	w.expect("")
	w.digests["1"] = "d2"
	w.expect("r/a:1@d2")
}

func TestRolledBackVersionIsNotOfferedAgain(t *testing.T) {
	w := newWorld(t, manifest.ImageUpdate{Semver: "*", Mode: manifest.UpdateNotify})
	for _, tag := range []string{"1", "2", "3"} {
		w.digests[tag] = "d" + tag
		svc := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "r/a:" + tag}}}
		release := state.Release{Services: map[string]string{"web": tag}}
		w.apply(state.Set(tag, state.Spec{Service: svc}), state.Set(tag, release))
	}
	for _, outcome := range []state.Outcome{{Kind: state.RolledBack, Release: "3"}, {}} {
		w.apply(state.Set("shop", state.Stack{Source: "s", Stable: &state.Applied{Release: "1"}, Outcome: outcome}))
		w.expect("")
		if got := fmt.Sprint(notices(w.View())); !strings.Contains(got, "shop/web can be updated to r/a:2") {
			t.Errorf("notices: %s", got)
		}
	}
	e, _ := w.View().Sources.Get("s")
	w.apply(state.Delete[state.Source]("s", e.Version))
	if w.expect(""); w.View().Records.Len() > 0 {
		t.Error("records outlive their source")
	}
}
