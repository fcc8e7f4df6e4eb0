package compose

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func editorOf(t *testing.T, namesAndTexts ...string) *Editor {
	t.Helper()
	tree, dir := fstest.MapFS{}, t.TempDir()
	for i := 0; i < len(namesAndTexts); i += 2 {
		tree[namesAndTexts[i]] = &fstest.MapFile{Data: []byte(namesAndTexts[i+1])}
	}
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	b, err := Load(t.Context(), Options{Root: dir, Source: "s"})
	if err != nil {
		t.Fatal(err)
	}
	return &Editor{Tree: tree, Bundle: b}
}

func TestEditorChangesOnlyTheValue(t *testing.T) {
	update := func(e *Editor) error { return e.UpdateImage("s", "", "web", "docker.io/library/a:2") }
	scale := func(e *Editor) error { return e.SetReplicas("s", "web", 3) }
	for _, c := range []struct {
		edit             func(*Editor) error
		text, old, fresh string // without old, fresh is part of the error
	}{
		{update, "services:\r\n  web:\r\n    image:   '%s'  # was a:1\r\n", "a:1", "a:2"},
		{update, "\ufeffservices: {db: {image: a:1, labels: {ä: ü}}, web: {image: %s}}", "a:1", "a:2"},
		{update, "services: {web: {image: &a %s}}", "a", "a:2"},
		{update, "services: {db: {image: &i a:1}, web: {image: %s}}", "*i", "a:2"},
		{update, "services: {web: {image: \"${R:-docker.io}/a:%s\"}}", "1", "2"},
		{update, "x-b: &b {image: a:1}\nservices:\n  web:%s    <<: *b\n", "\n", "\n    image: a:2\n"},
		{update, "services:\n  web:\n    image: a:${TAG-0}${MORE}%s", "",
			"compose.yaml:3: the image of web comes from a variable"},
		{update, "services:\n  web:\n    image: >-\n      a:1%s", "", "cannot set image"},
		{update, "services: {web: {image: b:1}}%s", "", "another image repository"},
		{update, "services: {db: {image: a:1}}%s", "", "no such service"},
		{scale, "services: {web: {image: a, scale: %s}}", "1", "3"},
		{scale, "services: {web: {image: a, deploy: {replicas: %s}}}", "10", "3"},
		{scale, "services: {web: {%s}}", "image: a", "deploy: {replicas: 3}, image: a"},
		{scale, "services:\n  web:%s    # why\n    image: a\n", "\n", "\n    deploy:\n      replicas: 3\n"},
		{scale, "x-b: &b {image: a, deploy: {labels: [a]}}\nservices: {web: {<<: *b}}%s", "",
			"cannot set deploy.replicas"},
		{scale, "services: {web: {image: a, deploy: {mode: global}}}%s", "", "once per node"},
	} {
		e := editorOf(t, "compose.yaml", fmt.Sprintf(c.text, c.old))
		err := c.edit(e)
		got := string(e.Changed["compose.yaml"])
		ok := got == fmt.Sprintf(c.text, c.fresh)
		if c.old == "" {
			ok = got == "" && strings.Contains(fmt.Sprint(err), c.fresh)
		}
		if !ok {
			t.Errorf("%q became %q, error %v", c.text, got, err)
		}
	}
}

func TestEditorLeavesSharedFilesAlone(t *testing.T) {
	e := editorOf(t, "base.yaml", "services: {web: {image: a:1}}", "prod.yaml", "services: {web: {init: true}}",
		"gitops.yaml", "stacks: [{name: test, files: [base.yaml]}, {name: prod, files: [base.yaml, prod.yaml]}]")
	if err := e.SetImage("test", "web", "a:2"); !strings.Contains(fmt.Sprint(err), "another stack") {
		t.Errorf("edit of a shared file: %v", err)
	}
	err := e.SetImage("prod", "web", "a:2")
	if len(e.Changed) != 1 || string(e.Changed["prod.yaml"]) != "services: {web: {image: a:2, init: true}}" {
		t.Errorf("changed %q, error %v", e.Changed, err)
	}
}

func TestAutomationRulesAreChecked(t *testing.T) {
	const rule = "imageUpdates:\n- {stack: s, service: web"
	for text, want := range map[string]string{
		rule + "}":                                        "set semver, pattern or digest",
		rule + ", semver: newest}":                        "use a range",
		rule + ", pattern: '('}":                          "RE2",
		rule + ", digest: true, minAge: 2d}":              "minAge",
		rule + "2, digest: true}":                         "has no effect",
		"promotions:\n- {from: s, to: s, after: 1h}":      "another stack",
		"promotions:\n- {from: s, file: ../x, after: 1h}": "outside",
	} {
		e := editorOf(t, "compose.yaml", "services: {web: {image: a:1}}", "gitops.yaml", text)
		got := fmt.Sprint(e.Bundle.Problems)
		if !strings.Contains(got, want) || !strings.Contains(got, "gitops.yaml:2") {
			t.Errorf("%q: %s, want %q with its line", text, got, want)
		}
	}
}
