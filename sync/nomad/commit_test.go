//go:build acceptance

package nomad

import (
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
)

func TestVariableFileOverridesTheCommit(t *testing.T) {
	job := `variable "GITOPS_TAG" { default = "dev" }` + "\n" + jobWith(`default = ""`, "", "env { A = var.GITOPS_TAG }")
	for vars, want := range map[string]string{`tier = "a"`: "v1.2", `GITOPS_TAG = "own"`: "own"} {
		o := rendertest.Options(t, txtar.Parse([]byte("-- gitops.yaml --\n"+
			"stacks: [{name: shop, format: nomad, files: [shop/job.nomad, shop/job.vars]}]\n"+
			"-- shop/job.vars --\n"+vars+"\n-- shop/job.nomad --\n"+job)), Reader{})
		o.Tag = "v1.2"
		b := rendertest.Load(t, o)
		if len(b.Stacks) != 1 {
			t.Fatal(rendertest.Problems(b))
		}
		if got := b.Stacks[0].Services[0].Main().Env["A"]; got != want {
			t.Errorf("%s: A is %s, want %s", vars, got, want)
		}
	}
}
