//go:build acceptance

package nomad

import (
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/rendertest"
	"github.com/gitopsd/gitopsd/sync/ecs"
)

func TestGuideExamples(t *testing.T) {
	examples := rendertest.Examples(t, "nomad.md")
	examples[1].Files = append(examples[1].Files, txtar.File{Name: "api/task-definition.json", Data: []byte(`{
		"family": "api", "networkMode": "awsvpc",
		"containerDefinitions": [{"name": "app", "image": "app:1", "portMappings": [{"containerPort": 8000}]}]}`)})
	for i, example := range examples {
		b := rendertest.Load(t, rendertest.Options(t, example, Reader{}, ecs.Reader{}))
		if len(b.Problems) > 0 || len(b.Stacks) != 1 {
			t.Fatalf("example %d: %s", i+1, rendertest.Problems(b))
		}
		if s := b.Stacks[0].Services[0]; s.Replicas < 2 || len(s.Routes) != 1 {
			t.Errorf("example %d has %d replicas and the routes %+v", i+1, s.Replicas, s.Routes)
		}
	}
}
