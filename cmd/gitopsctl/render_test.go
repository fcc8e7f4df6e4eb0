package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRenderOptions(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": "services: {web: {image: 'web:$TAG', volumes: ['./vars:/vars:ro']}}\n",
		"vars":         "\ufeffMAJOR=1 # pinned\nTAG=${MAJOR}.2\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	o := renderOptions{path: dir, varFiles: []string{filepath.Join(dir, "vars")}}
	b, err := o.load(t.Context())
	if err != nil || len(b.Stacks) != 1 || !strings.HasSuffix(b.Stacks[0].Services[0].Main().Image, ":1.2") {
		t.Fatalf("--var-file: %+v, %v", b, err)
	}
	o.maxFileSize = "10"
	if b, err = o.load(t.Context()); err != nil || len(b.Problems) != 1 || b.Problems[0].Rule != "limit" {
		t.Errorf("--max-file-size: %+v, %v", b, err)
	}
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if _, err := o.load(expired); err == nil || !strings.Contains(err.Error(), "--timeout") {
		t.Errorf("--timeout: %v", err)
	}
}
