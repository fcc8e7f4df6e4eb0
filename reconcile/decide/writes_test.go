package decide_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDeployedMountsStayReadOnlyUntilTheirTasksAreReplaced(t *testing.T) {
	render := func(image string, isReleased bool) accept.Intake {
		in := intake(t, "one", "c1", "shop\n  db db:1\n  web "+image)
		for i := range in.Bundle.Stacks[0].Services {
			s := &in.Bundle.Stacks[0].Services[i]
			s.Main().Mounts = []manifest.Mount{
				{Kind: manifest.MountContent, Source: s.Name, Target: "/conf", ReadOnly: isReleased, Checkout: !isReleased},
			}
			if !isReleased {
				s.ContainerFiles = manifest.KeepFiles
			}
		}
		return in
	}
	w := judged(t, "shop\n  db db:1\n  web web:1")
	released := render("web:1", true)
	released.Bundle.Problems = []manifest.Problem{{Severity: manifest.Notice, Rule: "content-read-only", Stack: "shop"}}
	w.accept(released)
	isReleased := func(b *manifest.Bundle) bool {
		return manifest.Hash(&b.Stacks[0]) == manifest.Hash(&released.Bundle.Stacks[0])
	}
	if got := accept.CarryOver(w.view(), render("web:1", false).Bundle); !isReleased(got) || len(got.Problems) != 2 {
		t.Errorf("the upgrade alone changed the stack, or gave no notices: %v", got.Problems)
	}

	for _, image := range []string{"web:2", "web:2", "web:3"} {
		next := render(image, false)
		got := accept.CarryOver(w.view(), next.Bundle)
		db, web := got.Stacks[0].Service("db"), got.Stacks[0].Service("web")
		if m := web.Main().Mounts[0]; m.ReadOnly || !m.Checkout || db.ContainerFiles != manifest.KeepFiles {
			t.Errorf("%s: the commit left %+v, and the container files %q", image, m, db.ContainerFiles)
		}
		if manifest.EffectOf(released.Bundle.Stacks[0].Service("db"), db) == manifest.Replace ||
			!slices.ContainsFunc(got.Problems, func(p manifest.Problem) bool { return p.Service == "db" }) {
			t.Errorf("%s: an unchanged service is replaced, or has no notice: %v", image, got.Problems)
		}
		if again := accept.CarryOver(w.view(), got); manifest.Hash(again) != manifest.Hash(got) {
			t.Errorf("%s: a second adaptation changed the bundle", image)
		}
		w.accept(next)
	}
}

func TestWrittenFilesKeepAReplicaOnItsNode(t *testing.T) {
	for _, c := range []struct {
		words          string
		hasWritten     bool
		wantsToWaitFor string
	}{
		{"checkout=conf", true, "its data (checkout shop/conf) is on n1"},
		{"checkout=conf", false, ""},
		{"checkout=conf replicas=2", true, "its data (checkout shop/conf) is on n1"},
		{"checkout=conf replicas=2", false, ""},
		{"content=conf", true, ""},
	} {
		w, run := threeNodes(t)
		run("commit c1", "shop\n  web web:1 "+c.words)
		run("settle", "")
		if c.hasWritten {
			w.writeTo("n1", "conf")
		}
		run("seen n1=gone", "")
		run("settle", "")
		if status := run("status", ""); !strings.Contains(status, cmp.Or(c.wantsToWaitFor, "Synced, Healthy")) {
			t.Errorf("%s, written: %t:\n%s", c.words, c.hasWritten, status)
		}
	}
}

// threeNodes returns a world, and a function that runs a command of the scenario files in it.
func threeNodes(t *testing.T) (w *world, run func(line, input string) string) {
	w = &world{t: t, state: statetest.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), last: map[string]accept.Intake{}}
	run = func(line, input string) string {
		cmd, args, _ := datadriven.ParseLine(line)
		return w.run(t, &datadriven.TestData{Cmd: cmd, CmdArgs: args, Input: input})
	}
	for _, line := range []string{"node n1 block=10.1.0.0/20", "node n2 block=10.2.0.0/20", "node n3 block=10.3.0.0/20", "source fleet yes"} {
		run(line, "")
	}
	return w, run
}

func TestTasksGoWhereTheirFilesAre(t *testing.T) {
	w, run := threeNodes(t)
	wantOneNode := func(when string) {
		run("settle", "")
		if tasks := run("tasks", ""); strings.Count(tasks, " on n1 ") != 3 {
			t.Errorf("%s:\n%s", when, tasks)
		}
	}
	run("commit c1", "shop\n  build done:1 job checkout=site\n  php php:1 checkout=site\n  web web:1 checkout=site")
	wantOneNode("services that share a path")

	run("commit c2", "shop\n  build b:1 keep-files\n  php php:1 keep-files\n  web web:1 keep-files")
	run("settle", "")
	before := map[string]string{}
	for _, e := range w.view().Tasks.All() {
		before[e.Value.Service] = e.Value.Node
	}
	for _, verb := range []string{"stop", "start"} {
		for _, service := range []string{"build", "php", "web"} {
			run(verb+" shop/"+service, "")
		}
		run("settle", "")
	}
	for id, e := range w.view().Tasks.All() {
		if e.Value.Node != before[e.Value.Service] {
			t.Errorf("%s started on %s, but its files are on %s", id, e.Value.Node, before[e.Value.Service])
		}
	}
}
