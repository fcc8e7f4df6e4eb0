package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSyncWaves(t *testing.T) {
	render := func(image string) (*manifest.Stack, string) {
		text := "-- gitops.yaml --\nstacks: [{name: s, path: app, format: kubernetes}]\n-- app/all.yaml --\n"
		for _, pod := range [][4]string{
			{"db", "-1", "", "Always"}, {"cache", "soon", "", "Always"}, {"migrate", "1", "Sync", "Never"},
			{"api", "2", "", "Always"}, {"web", "10", "", "Always"}, {"check", "5", "PreSync", "Never"},
		} {
			text += fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s, annotations: {argocd.argoproj.io/sync-wave: %q, "+
				"argocd.argoproj.io/hook: %q}}, spec: {restartPolicy: %s, containers: [{name: c, image: %[1]s}]}}\n",
				pod[0], pod[1], pod[2], pod[3])
		}
		b := load(t, options(t, txtar.Parse([]byte(strings.Replace(text, "image: web", "image: "+image, 1)))))
		if len(b.Stacks) != 1 {
			t.Fatal(problemsOf(b))
		}
		return &b.Stacks[0], problemsOf(b)
	}
	st, problems := render("one")
	for name, want := range map[string]string{
		"db": "", "check": "", "cache": "db", "migrate": "cache", "api": "cache migrate", "web": "api migrate",
	} {
		var got []string
		for _, d := range st.Service(name).DependsOn {
			if got = append(got, d.Service); (d.Condition == manifest.Completed) != (d.Service == "migrate") {
				t.Errorf("%s waits until %s is %s", name, d.Service, d.Condition)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s waits for %v, want %q", name, got, want)
		}
	}
	if !strings.Contains(problems, "counts as 0") {
		t.Error("an invalid wave is not reported:", problems)
	}
	if next, _ := render("two"); next.Service("migrate").Release == st.Service("migrate").Release {
		t.Error("the Sync hook does not run for the next release")
	}
}
