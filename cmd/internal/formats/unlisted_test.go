package formats

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/render"
)

const deployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  selector: {matchLabels: {app: api}}
  template: {metadata: {labels: {app: api}}, spec: {containers: [{name: api, image: "app:1"}]}}
`

func TestUnlistedFormatsGetTheLineThatAddsThem(t *testing.T) {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"shop/compose.yaml":       "services: {k3s: {image: k3s, volumes: ['./mounted:/manifests:ro']}}",
		"shop/mounted/api.yaml":   deployment,
		"billing/api.yaml":        deployment,
		"billing/worker.yaml":     strings.ReplaceAll(deployment, ": api", ": worker"),
		"wiki/Chart.yaml":         "apiVersion: v2\nname: wiki\nversion: 1.0.0\n",
		"wiki/templates/api.yaml": deployment,
		"jobs/report.nomad.hcl":   "job \"report\" {\n}\n",
		"jobs/mail.json":          `{"family": "mail", "containerDefinitions": [{"name": "mail", "image": "mail:1"}]}`,
		"examples/api.yaml":       deployment,
		"vendor/api.yaml":         deployment,
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	o := render.Options{Readers: Readers, Root: t.TempDir()}
	if err := os.CopyFS(o.Root, files); err != nil {
		t.Fatal(err)
	}
	load := func(settings string) (lines string, stacks int) {
		o.Settings = []byte("exclude: [examples]\n" + settings)
		b, err := render.Load(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range b.Problems {
			if p.Stack == "" {
				lines += regexp.MustCompile(".*add `(.*?)`.*").ReplaceAllString(p.Message, "$1") + "\n"
			}
		}
		return lines, len(b.Found)
	}
	const want = `- {path: billing, format: kubernetes}
- {name: mail, path: jobs, format: ecs, files: [mail.json]}
- {name: report, path: jobs, format: nomad, files: [report.nomad.hcl]}
- {path: wiki, format: helm}
`
	if got, _ := load(""); got != want {
		t.Fatalf("got\n%swant\n%s", got, want)
	}
	if got, stacks := load("stacks:\n" + want); got != "" || stacks != 5 {
		t.Errorf("with those lines there are %d stacks, and these problems:\n%s", stacks, got)
	}
}
