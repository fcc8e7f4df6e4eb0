//go:build acceptance

package nomad

import (
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// loadJob renders one job file as the stack shop, which has the sealed variable TOKEN and the given ones.
func loadJob(t *testing.T, job string, variables ...manifest.Variable) *manifest.Bundle {
	t.Helper()
	o := rendertest.Options(t, txtar.Parse([]byte(
		"-- gitops.yaml --\nstacks: [{name: shop, path: shop, format: nomad}]\n-- shop/job.nomad --\n"+job)), Reader{})
	o.Values.Sets[0].Variables = append(o.Values.Sets[0].Variables, variables...)
	return rendertest.Load(t, o)
}

// jobWith returns a job whose lines 2, 5 and 8 hold the given text for the variable, the group and the task.
func jobWith(variable, group, task string) string {
	return "variable \"tier\" {\n" + variable + "\n}\n" + `job "web" {
group "g" { ` + strings.ReplaceAll(group, ";", "\n") + `
task "t" {
driver = "docker"
` + task + `
config { image = "app:1" }
}
}
}`
}

func TestPlaceholdersDecideNothing(t *testing.T) {
	env := func(expression string) string { return jobWith("", "", "env { A = "+expression+" }") }
	group := func(text string) string { return jobWith("", ";"+text, "") }
	template := func(data, rest string) string {
		return jobWith("", "", "template {\ndestination = \"a\"\n"+rest+"\ndata = <<E\n"+data+"\nE\n}")
	}
	for _, c := range []struct{ job, line string }{
		{template(`{{ if eq "${var.tier}" "hunter2" }}a{{ end }}`, ""), "8"},
		{template(`A={{ "${var.tier}" | toUpper }}`, "env = true"), "8"},
		{template(`{{ $t := "${var.tier}" }}{{ len $t }}`, ""), "8"},
		{template(`{{ add ${var.tier} 1 }}`, ""), "8"},
		{template(`{{ with secret "kv/${var.tier}" }}{{ end }}`, ""), "8"},
		{template(`<< toUpper "${var.tier}" >>`, "left_delimiter = \"<<\"\nright_delimiter = \">>\""), "8"},
		{env(`"{{if eq \"${var.tier}\" \"a\"}}b{{end}}{{.Task.Slot}}"`), "8"},
		{env(`var.tier == "hunter2" ? "a" : "b"`), "8"},
		{env(`var.tier != "hunter2"`), "8"},
		{env(`"%{ if var.tier == "hunter2" }a%{ endif }"`), "8"},
		{env(`join(",", [for t in ["hunter2", "b"] : t if t != var.tier])`), "8"},
		{env(`lookup({hunter2 = "a"}, var.tier, "b")`), "8"},
		{env(`{hunter2 = "a"}[var.tier]`), "8"},
		{env(`try({hunter2 = "a"}[var.tier], "b")`), "8"},
		{env(`try(upper(var.tier), "b")`), "8"},
		{env(`length(distinct([var.tier, "hunter2"]))`), "8"},
		{env(`format("%.3s", var.tier)`), "8"},
		{env(`var.tier == "hunter2" ? file(var.tier) : "b"`), "8"},
		{env(`"[[ .tier ]]" == "hunter2"`), "8"},
		{group(`count = var.tier == "hunter2" ? 2 : 1`), "6"},
		{group(`count = var.tier`), "6"},
		{group(`dynamic "meta" {;for_each = var.tier == "hunter2" ? [1] : [];content {};}`), "6"},
		{group(`constraint {;operator = "distinct_hosts";value = var.tier;}`), "8"},
		{jobWith("", "", "template {\ndata = \"x\"\ndestination = \"a\"\nleft_delimiter = var.tier\n}"), "11"},
		{jobWith("validation {\ncondition = var.tier == \"b\"\nerror_message = \"${var.tier} is wrong.\"\n}", "", ""), "2"},
	} {
		b := loadJob(t, c.job, manifest.Variable{Name: "tier", Value: "hunter2"})
		got := rendertest.Problems(b)
		if len(b.Problems) != 1 || !strings.HasPrefix(got, "shop/job.nomad:"+c.line+": error") ||
			!strings.Contains(got, "--plain tier=VALUE`") || strings.Contains(got, "hunter2") || strings.Contains(got, "TOKEN") {
			t.Errorf("%s\ngot %s", c.job, got)
		}
	}
}

func TestSealedValuesPassThrough(t *testing.T) {
	job := jobWith("validation {\ncondition = strlen(var.tier) > 3\nerror_message = \"Too short.\"\n}", "",
		"env {\nA = \"a-${var.tier}\"\nB = join(\":\", [var.tier, \"[[ .tier ]]\"])\nC = var.tier != \"\" ? 1 : 0\n}\n"+
			"template {\ndestination = \"a\"\ndata = <<E\n{{ if eq (key \"tier\") \"a\" }}${var.tier}{{ end }}\nE\n}")
	for _, value := range []string{"hunter2 \"${a}\"\n", "cafe\u0301", ""} { // a client does not know the value
		b := loadJob(t, job, manifest.Variable{Name: "tier", Value: value})
		if len(b.Stacks) != 1 || len(manifest.Placeholders(b.Stacks[0].Services[0].Main().Env["B"])) != 2 {
			t.Errorf("%q: %s", value, rendertest.Problems(b))
		}
	}
}
