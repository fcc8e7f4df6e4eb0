package workflow_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// newUndoWorld returns a world whose node takes checkpoints, and refuses to restore them unattended.
func newUndoWorld(t *testing.T, text string) *world {
	w := newWorld(t, manifest.Backup{}, text)
	w.setNode(2, state.Paused)
	w.checkpoints = true
	w.fails = volumes.Preparing
	return w
}

func (w *world) takeCheckpoint(t state.Task) {
	request, isDue := checkpoint.RequestFor(w.view(), t, nil)
	if !isDue || t.Desired == state.DesiredStop || migration.HasStarted(w.view(), t) {
		return
	}
	for _, target := range checkpoint.Targets(w.view(), request) {
		if strings.Contains(target.Volume.Name, "large") {
			target.Skipped = "is too large"
		}
		if target.Skipped == "" {
			target.Path = "copy"
			target.IsExclusive = true
		}
		target.Taken = w.now.Wall
		records, name := state.Copies.OnNode(t.Node), t.Stack+"/"+target.ID+target.Volume.Name
		if !w.view().Records.Has(records.Key(name)) {
			w.apply(state.Item{records.Set(name, target.Copy)})
		}
	}
}

func (w *world) undoNotes(text string, obstacles map[string]string) string {
	in, err := scenario.Intake("git", "f", text)
	w.must(err)
	var steps []plan.Step
	for _, m := range coverage.MembersOf(w.view(), "shop") {
		steps = append(steps, plan.Step{Action: plan.ActReplace, Stack: "shop", Service: m.Spec.Name})
	}
	return strings.Join(workflow.UndoNotes(w.view(), in.Bundle, steps, func([]state.Volume) map[string]string { return obstacles }), " ")
}

func (w *world) shopStatus() status.StackStatus {
	st, _ := status.OfStack(w.view(), "shop")
	return st
}

func (w *world) expectText(got, want string) {
	w.Helper()
	if !strings.Contains(got, want) {
		w.Errorf("got %q, want it to contain %q", got, want)
	}
}

const (
	clientOfPg = "shop\n  app app:TAG bind=/srv/app env.DB=pg external-net=back"
	pg         = "\n  pg postgres:15 volume=rows external-net=back"
	wikiOfPg   = "\nwiki\n  wiki wiki:1 env.DB=pg external-net=back"
)

func withTag(text, tag string) string { return strings.ReplaceAll(text, "TAG", tag) }

func TestPlanAdviceAndCommandAgree(t *testing.T) {
	printed := regexp.MustCompile("`gitopsctl rollback shop --with-data( --partial)?`")
	for name, c := range map[string]struct{ text, lack string }{
		"private database": {clientOfPg + pg, ""},
		"other directory":  {clientOfPg + " volume=large:/media" + pg, "shop_large is too large"},
		"large database":   {clientOfPg + strings.Replace(pg, "rows", "large", 1), "shop_large is too large"},
		"shared database":  {clientOfPg + pg + wikiOfPg, "the database shop/pg is also used by wiki/wiki"},
		"published database": {
			clientOfPg + pg + " port=5433:5432\nwiki\n  wiki wiki:1 env.DB=postgres://me@n1:5433/wiki",
			"the database shop/pg is also used by wiki/wiki",
		},
		"database elsewhere": {clientOfPg + "\nwiki" + pg, "the database wiki/pg is in another stack"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newUndoWorld(t, withTag(c.text, "1"))
			w.expectText(w.undoNotes(withTag(c.text, "crash"), map[string]string{"n1/volume/shop_large": "is too large"}), c.lack)
			w.push("b", withTag(c.text, "crash"))
			st := w.shopStatus()
			next := w.nextStep()
			w.expectText(next, c.lack)
			command, isPartial := printed.FindString(next), c.lack != ""
			if command == "" || strings.Contains(command, "--partial") != isPartial || st.Updates[0].Checkpoint.IsZero() != isPartial {
				t.Errorf("the advice is %q, with %+v", next, st.Updates)
			}
			if _, plan, err := volumestatus.PlanRollback(w.view(), "shop", ""); err != nil || strings.Join(plan.Lacks, "") != c.lack {
				t.Errorf("the command finds %q, %v", plan.Lacks, err)
			}
		})
	}
}

func TestClientsRollbackLeavesASharedDatabaseRunning(t *testing.T) {
	for name, others := range map[string]string{"shared before": wikiOfPg, "shared since": ""} {
		t.Run(name, func(t *testing.T) {
			w := newUndoWorld(t, withTag(clientOfPg+pg+others, "1"))
			w.push("b", withTag(clientOfPg+pg+others, "2"))
			w.push("c", withTag(clientOfPg+pg+wikiOfPg, "2"))
			op, plan, err := volumestatus.PlanRollback(w.view(), "shop", "")
			if err != nil || fmt.Sprint(plan.Volumes) != "[/srv/app]" || len(plan.Lacks) != 1 {
				t.Fatalf("got %+v, %v", plan, err)
			}
			w.fails = ""
			w.trace = nil
			w.start(op)
			w.expect("preparing swapping app:1", status.Healthy)
		})
	}
}

func TestSharedDatabaseKeepsItsOwnCheckpoint(t *testing.T) {
	const text = clientOfPg + pg + wikiOfPg
	for _, tag := range []string{"1", "2"} { // alone, and together with a client
		w := newUndoWorld(t, withTag(text, "1"))
		w.push("b", strings.Replace(withTag(text, tag), ":15", ":16", 1))
		_, plan, err := volumestatus.PlanRollback(w.view(), "shop", "")
		if err != nil || len(plan.Lacks) > 0 {
			t.Fatalf("got %+v, %v", plan, err)
		}
		w.expectText(fmt.Sprint(plan.Volumes), "shop_rows")
		w.expectText(fmt.Sprint(plan.Warnings), "the writes of wiki/wiki")
	}
}

func TestUndoNotes(t *testing.T) {
	obstacles := map[string]string{workflow.ObstacleOfOwnData + "n1/bind/srv/unwatched": "it cannot be watched"}
	for services, want := range map[string]string{
		"app app:TAG after=pg" + pg:            "These can be rolled back automatically, with their data: shop/app.",
		"app app:TAG after=pg replicas=2" + pg: "",
		"app app:TAG after=pg\n  worker worker:1 after=pg" + pg: "If shop/app fails after it has used shop/pg, it stays down: " +
			"shop/worker also uses shop/pg.",
		"app app:TAG after=cache\n  cache redis:7 volume=keys": "",
		"app app:TAG bind=/var/cache/ntfy":                     "These can be rolled back automatically, with their data: shop/app.",
		"app app:TAG bind=/var/log/app":                        "An undo of shop/app leaves /var/log/app as the new version left it.",
		"app app:TAG bind=/etc/localtime":                      "",
		"app app:TAG bind=/srv/unwatched":                      "If shop/app fails, its data may need `gitopsctl rollback shop --with-data`: it cannot be watched.",
	} {
		text := "shop\n  " + services
		if got := newUndoWorld(t, withTag(text, "1")).undoNotes(withTag(text, "2"), obstacles); got != want {
			t.Errorf("%s: got %q, want %q", services, got, want)
		}
	}
}

func TestUndoNamesWhatItLeaves(t *testing.T) {
	const text = "shop\n  app app:TAG volume=data bind=/var/log/app bind=/etc/localtime"
	const stays = "/var/log/app, /srv/new as the new version left them"
	next := withTag(text, "2") + " bind=/srv/new"
	w := newUndoWorld(t, withTag(text, "1"))
	want := "shop/app can be rolled back automatically, with the data in shop_data. An undo of shop/app leaves " + stays + "."
	if got := w.undoNotes(next, nil); got != want {
		t.Errorf("the plan says %q, want %q", got, want)
	}

	w.push("b", withTag(text, "2"))
	op, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
	w.must(err)
	w.fails = ""
	w.start(op)
	w.expectText(w.last().Warning, "leaves /var/log/app as the new version left it")
}

func TestReportOfAnUndoNamesWhatItLeaves(t *testing.T) {
	for mounts, want := range map[string]string{
		"":                   "so its data was restored too, and what",
		" bind=/var/log/app": "that restore covers only shop_data, and leaves /var/log/app as the new version left it",
	} {
		text := "shop\n  app app:TAG volume=data" + mounts
		w := newUndoWorld(t, withTag(text, "1"))
		w.fails = ""
		w.push("b", withTag(text, "crash"))
		got := w.shopStatus().Outcome.Reason.Message
		w.expectText(got, want)
		if mounts == "" && strings.Contains(got, "leaves") {
			t.Errorf("all was restored, but the outcome is %q", got)
		}
	}
}

func TestDefaultBackupHasADirectoryBelowVarCache(t *testing.T) {
	w := newWorld(t, defaultPolicy, "shop\n  a a:1 bind=/var/cache/ntfy\n  b b:1 bind=/var/log/app")
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expectData("/var/cache/ntfy=saved /var/log/app=excluded")
}

func TestOnlyPlainProxiesRollBackWithoutTheirData(t *testing.T) {
	for proxy, want := range map[string]state.OutcomeKind{
		"traefik:TAG command=--providers.docker":     state.RolledBack,
		"traefik:TAG content=traefik.yml":            state.RolledBack,
		"caddy:TAG command=reverse-proxy":            state.RolledBack,
		"caddy:TAG command=--resume":                 state.Stalled,
		"nginx:TAG":                                  state.Stalled,
		"nginx-proxy-manager:TAG content=nginx.conf": state.Stalled,
	} {
		text := "shop\n  proxy " + proxy + " volume=logs:/logs"
		w := newUndoWorld(t, withTag(text, "1"))
		w.push("b", withTag(text, "crash"))
		if got := w.shopStatus().Outcome; got.Kind != want {
			t.Errorf("%s: got %+v, want %s", proxy, got, want)
		}
	}
}

// The advice names the time of the checkpoint that its command restores, and that has the data of the wanted commit.
func TestCheckpointAfterADowngrade(t *testing.T) {
	const text = "shop\n  app app:TAG volume=data"
	for tags, want := range map[string]string{"2 1": "a", "2 3 1": "a", "2 3 1 2": "c2", "2 1 2": "c1"} {
		w := newUndoWorld(t, withTag(text, "1"))
		all := strings.Fields(tags)
		all[len(all)-1] += " monitor=1h" // its deployment stays open
		for i, tag := range all {
			w.run(2 * time.Minute) // the version before it is seen to work
			w.push(fmt.Sprint("c", i), withTag(text, tag))
		}
		update := w.shopStatus().Updates[0]
		_, plan, err := volumestatus.PlanRollback(w.view(), "shop", update.Back)
		if err != nil || plan.Revision.Commit != scenario.Commit(want) || !plan.Time.Equal(update.Checkpoint) {
			t.Errorf("after %s, the advice is %+v, and the command does %+v (%v); want commit %s", tags, update, plan, err, want)
		}
	}
}

// The failed task answered 500, and was stopped before the refusal. Its successor answers 503, as in a migration.
func TestUndoThatIsRefusedAfterTheStopStaysPaused(t *testing.T) {
	const text, key = "shop\n  app app:TAG volume=data check deadline=2m", "shop/app"
	w := newUndoWorld(t, withTag(text, "1"))
	w.fails = volumes.Swapping
	w.push("b", withTag(text, "slow"))
	w.run(time.Minute)
	why := state.Reason{ID: catalog.RouteErrors, Message: "it answers 500"}
	w.apply(state.Item{state.Undos.Set(key, state.Undo{Task: workflow.SoleTaskOf(w.view(), key).ID, Why: why})})
	w.run(0)
	svc, _ := w.view().Services.Get(key)
	if undo := state.UndoOf(w.view(), key, &svc.Value); undo.Refusal == "" || workflow.SoleTaskOf(w.view(), key).ID == "" {
		t.Errorf("the service is %s, with the undo %+v, after %v", svc.Value.Step, undo, w.trace)
	}
}

func TestMissingCheckpointIsANoteInTheOutcome(t *testing.T) {
	const text = "shop\n  app app:TAG after=pg\n  pg postgres:15 volume=large"
	for tag, want := range map[string]state.OutcomeKind{"2": state.Deployed, "crash": state.Stalled} {
		w := newUndoWorld(t, withTag(text, "1"))
		w.push("b", withTag(text, tag))
		got := w.shopStatus().Outcome
		w.expectText(string(got.Kind), string(want))
		w.expectText(got.Reason.Message, "there is no checkpoint of shop_large (it is too large)")
	}
}

func TestRestoreWarnsOfClientsThatGitDoesNotName(t *testing.T) {
	for others, want := range map[string]string{
		" port=5433:5432":                         "of all that use shop/pg through port 5433",
		"\nwiki\n  wiki wiki:1 external-net=back": "of all that use shop/pg, which wiki/wiki can reach",
	} {
		w := newUndoWorld(t, withTag(clientOfPg+pg+others, "1"))
		w.push("b", withTag(clientOfPg+pg+others, "crash"))
		next := w.nextStep()
		w.expectText(next, want)
		w.expectText("of "+w.shopStatus().Updates[0].OtherWriters, want)
		_, plan, err := volumestatus.PlanRollback(w.view(), "shop", "")
		w.must(err)
		w.expectText(fmt.Sprint(plan.Warnings), want)
	}
}

func TestRevertThatCrashesIsAdvisedToRestoreItsData(t *testing.T) {
	const text = "shop\n  app app:TAG volume=data"
	w := newUndoWorld(t, withTag(text, "1"))
	w.push("b", withTag(text, "crash"))
	w.crashingImage = "app:1"
	w.push("c", withTag(text, "1"))
	next := w.nextStep()
	w.expectText(next, "`gitopsctl rollback shop --with-data`")
}
