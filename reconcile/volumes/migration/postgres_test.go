package migration

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyANewMajorVersionOfPostgreSQLGetsANote(t *testing.T) {
	service := func(image string) *manifest.Service {
		return &manifest.Service{Containers: []manifest.Container{{Image: image}}}
	}
	for images, want := range map[[2]string]bool{
		{"postgres:15", "postgres:16.4"}:                                 true,
		{"postgres:15-alpine@sha256:0", "docker.io/library/postgres:17"}: true,
		{"pgvector/pgvector:pg15", "pgvector/pgvector:0.8.0-pg16"}:       true,
		{"postgres:15.3", "postgres:15.4"}:                               false,
		{"postgres:16", "postgres:15"}:                                   false,
		{"postgres:latest", "postgres:18"}:                               false,
		{"postgres:15", "pgautoupgrade/pgautoupgrade:16"}:                false,
		{"postgres-exporter:15", "postgres-exporter:16"}:                 false,
	} {
		if got := ExplainMajorUpgrade(service(images[0]), service(images[1])); (got != "") != want {
			t.Errorf("%s: got %q", images, got)
		}
	}
}
