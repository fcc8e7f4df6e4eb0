package ecs

import (
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDefinitionsMeanWhatTheyMeanInECS(t *testing.T) {
	app := func(fields string) string {
		return `{"family": "api", "containerDefinitions": [` + "\n" + `{"name": "app", "image": "app:1", ` + fields + `}]}`
	}
	env := func(value string) string { return app(`"environment": [{"name": "A", "value": "` + value + `"}]`) }
	const on, router = "substitute: true", `{"name": "log", "image": "fluent", "firelensConfiguration": {"type": "fluentbit"}}`
	for _, c := range []struct{ entry, file, want string }{ // a wanted text that starts with ! must be absent
		{"", env(`\ud83d\ude80 a\/b`), `"A":"🚀 a/b"`},
		{"", "\ufeff" + env("a"), `"A":"a"`},
		{"", app(`"memory": 64,, "cpu": 1`), "task.json:2: error: invalid JSON"},
		{"", app(`"x": ` + strings.Repeat("[", 99) + strings.Repeat("]", 99)), "error"},
		{"", "# as in 0.3.0\n" + env("a"), `"A":"a"`},
		{"", app(`"enableExecuteCommand": true`), "!error"},
		{"", strings.Replace(app(`"dependsOn": [{"containerName": "log", "condition": "START"}]`), "[", "["+router+",", 1), "!fluent:"},
		{"", strings.Replace(app(`"user": "7"`), "[", "["+router+",", 1), `"name":"api","image":"docker.io/library/app:1"`},
		{"", `{"family": "api", "containerDefinitions": [` + router + `]}`, "fluent:latest"},
		{"", app(`"environmentFiles": [{"type": "s3", "value": "arn:aws:s3:::bucket/stored"}]`), `"password":"[[sealed.`},
		{"", app(`"environmentFiles": [{"type": "s3", "value": "arn:aws:s3:::b/a.env"}]`), "--stack shop --env-file a.env FILE"},
		{"", env("${TAG}"), "task.json:2: warn: the text ${TAG} is not replaced"},
		{"", strings.Replace(app(`"user": "7"`), "app:1", "app:${OTHER}", 1), "set substitute: true"},
		{"substitute: false", env("${TAG}"), "!warn"},
		{on, strings.Replace(app(`"user": "7"`), "app:1", "app:${TAG}", 1), "app:2"},
		{on, env("${ODD} $${TAG} ${NO:-x}"), `"A":"a\"b\n ${TAG} ${NO:-x}"`},
		{on, env("${NO}"), "task.json:2: warn: ${NO} is not set"},
		{on, env("${TOKEN}"), `"A":"[[sealed.TOKEN.`},
		{on, app(`"cpu": ${TAG}`), "!error"},
		{on, app(`"cpu": ${TOKEN}`), "task.json:2: error: variable TOKEN is stored encrypted"},
		{on, app(`"privileged": "${TOKEN}"`), "task.json:2: error: variable TOKEN is stored encrypted"},
	} {
		o := rendertest.Options(t, &txtar.Archive{Files: []txtar.File{
			{Name: "gitops.yaml", Data: []byte(`stacks: [{path: shop, format: ecs, vars: {TAG: "2", ODD: "a\"b\n"}, ` + c.entry + `}]`)},
			{Name: "shop/task.json", Data: []byte(c.file)},
		}}, Reader{})
		b := rendertest.Load(t, o)
		got := rendertest.Problems(b) + string(manifest.Canonical(b.Stacks))
		want, isAbsent := strings.CutPrefix(c.want, "!")
		if strings.Contains(got, want) == isAbsent || isAbsent && len(b.Stacks) == 0 || strings.Contains(got, "hunter2") {
			t.Errorf("%s\nwant %s\ngot %s", c.file, c.want, got)
		}
	}
}
