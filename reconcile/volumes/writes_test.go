package volumes_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDeployedMountsStayReadOnlyUntilTheirTasksAreReplaced(t *testing.T) {
	render := func(image string, isReleased bool) accept.Intake {
		in := world.Intake(t, "one", "c1", "shop\n  db db:1\n  web "+image)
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
	w := world.Judged(t, "shop\n  db db:1\n  web web:1")
	released := render("web:1", true)
	released.Bundle.Problems = []manifest.Problem{{Severity: manifest.Notice, Rule: "content-read-only", Stack: "shop"}}
	w.Accept(released)
	isReleased := func(b *manifest.Bundle) bool {
		return manifest.Hash(&b.Stacks[0]) == manifest.Hash(&released.Bundle.Stacks[0])
	}
	if got := accept.CarryOver(w.View(), render("web:1", false).Bundle); !isReleased(got) || len(got.Problems) != 2 {
		t.Errorf("the upgrade alone changed the stack, or gave no notices: %v", got.Problems)
	}

	for _, image := range []string{"web:2", "web:2", "web:3"} {
		next := render(image, false)
		got := accept.CarryOver(w.View(), next.Bundle)
		db, web := got.Stacks[0].Service("db"), got.Stacks[0].Service("web")
		if m := web.Main().Mounts[0]; m.ReadOnly || !m.Checkout || db.ContainerFiles != manifest.KeepFiles {
			t.Errorf("%s: the commit left %+v, and the container files %q", image, m, db.ContainerFiles)
		}
		if manifest.EffectOf(released.Bundle.Stacks[0].Service("db"), db) == manifest.Replace ||
			!slices.ContainsFunc(got.Problems, func(p manifest.Problem) bool { return p.Service == "db" }) {
			t.Errorf("%s: an unchanged service is replaced, or has no notice: %v", image, got.Problems)
		}
		if again := accept.CarryOver(w.View(), got); manifest.Hash(again) != manifest.Hash(got) {
			t.Errorf("%s: a second adaptation changed the bundle", image)
		}
		w.Accept(next)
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
		w, run := world.ThreeNodes(t)
		run("commit c1", "shop\n  web web:1 "+c.words)
		run("settle", "")
		if c.hasWritten {
			writeTo(w, "n1", "conf")
		}
		run("seen n1=gone", "")
		run("settle", "")
		if status := run("status", ""); !strings.Contains(status, cmp.Or(c.wantsToWaitFor, "Synced, Healthy")) {
			t.Errorf("%s, written: %t:\n%s", c.words, c.hasWritten, status)
		}
	}
}

func TestTasksGoWhereTheirFilesAre(t *testing.T) {
	w, run := world.ThreeNodes(t)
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
	for _, e := range w.View().Tasks.All() {
		before[e.Value.Service] = e.Value.Node
	}
	for _, verb := range []string{"stop", "start"} {
		for _, service := range []string{"build", "php", "web"} {
			run(verb+" shop/"+service, "")
		}
		run("settle", "")
	}
	for id, e := range w.View().Tasks.All() {
		if e.Value.Node != before[e.Value.Service] {
			t.Errorf("%s started on %s, but its files are on %s", id, e.Value.Node, before[e.Value.Service])
		}
	}
}
