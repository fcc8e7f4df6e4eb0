//go:build acceptance

package nomad

import (
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/ecs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestGuideExamples(t *testing.T) {
	examples := rendertest.Examples(t, "nomad.md")
	for file, family := range map[string]string{
		"api/task-definition.json": "api", "batch/migrate.json": "migrate", "batch/report.json": "report",
	} {
		examples[1].Files = append(examples[1].Files, txtar.File{Name: file, Data: []byte(`{
			"family": "` + family + `", "networkMode": "awsvpc",
			"containerDefinitions": [{"name": "app", "image": "app:1", "portMappings": [{"containerPort": 8000}]}]}`)})
	}
	for i, example := range examples {
		b := rendertest.Load(t, rendertest.Options(t, example, Reader{}, ecs.Reader{}))
		if len(b.Problems) > 0 || len(b.Stacks) != i+1 {
			t.Fatalf("example %d: %s", i+1, rendertest.Problems(b))
		}
		if i == 1 {
			migrate, report := b.Stacks[1].Services[0], b.Stacks[1].Services[1]
			if migrate.Mode != manifest.ReplicatedJob || report.Schedule == nil {
				t.Errorf("migrate has the mode %s, and report the schedule %v", migrate.Mode, report.Schedule)
			}
		}
		if s := b.Stacks[0].Services[0]; s.Replicas < 2 || len(s.Routes) != 1 {
			t.Errorf("example %d has %d replicas and the routes %+v", i+1, s.Replicas, s.Routes)
		}
	}
}
