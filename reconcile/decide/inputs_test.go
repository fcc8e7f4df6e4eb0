package decide_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// pushFiles renders real files with some stored variables, and accepts them as a commit.
func (w *world) pushFiles(commit string, files map[string]string, stored ...manifest.VariableSet) {
	w.t.Helper()
	w.accept(accept.Intake{Source: "fleet", Bundle: w.renderFiles(commit, files, stored...), Compared: true})
}

func (w *world) renderFiles(commit string, files map[string]string, stored ...manifest.VariableSet) *manifest.Bundle {
	w.t.Helper()
	root := w.t.TempDir()
	for name, text := range files {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			w.t.Fatal(err)
		}
	}
	b, err := compose.Load(context.Background(), compose.Options{
		Root: root, Source: "fleet", Revision: manifest.Revision{Ref: "main", Commit: commit}, Values: &manifest.Values{Sets: stored},
	})
	if err != nil || manifest.HasErrors(b.Problems) {
		w.t.Fatal(err, b.Problems)
	}
	return b
}

func shopWith(keys string) map[string]string {
	return map[string]string{"shop/compose.yaml": "services:\n  web: {image: \"web:1\", " + keys + "}\n"}
}

func TestMissingInputs(t *testing.T) {
	const (
		missing = "shop:input.missing"
		empty   = "shop:data.source-missing"
	)
	for name, c := range map[string]struct{ keys, want string }{
		"unset variable":       {`command: [redis, "${PASSWORD}"]`, missing},
		"dollar in a hash":     {`labels: {auth: "me:$apr1$salt"}`, missing},
		"variable in a path":   {`volumes: ["${DATA}/opt/app:/app"]`, missing},
		"empty default":        {`command: [redis, "${PASSWORD:-}"]`, ""},
		"default elsewhere":    {`command: [redis, "${PORT}"], environment: {PORT: "${PORT:-80}"}`, ""},
		"bare name":            {`environment: [PASSWORD]`, ""},
		"escaped":              {`command: [sh, -c, "echo $$HOME"]`, ""},
		"disabled service":     {"init: true}\n  debug: {image: \"web:1\", profiles: [debug], user: \"${UID}\"", ""},
		"extended service":     {"extends: base}\n  base: {image: \"web:1\", user: \"${UID}\", profiles: []", missing},
		"ignored file":         {`volumes: ["./redis.conf:/etc/redis.conf"]`, missing},
		"directory like one":   {`volumes: ["./wiki.js/:/wiki"]`, ""},
		"data directory":       {`volumes: ["./data:/data"]`, ""},
		"nothing fills it":     {`volumes: ["./certs:/certs:ro"]`, empty},
		"unknown driver":       {"volumes: [\"db:/data\"]}\nvolumes:\n  db: {driver: rexray", missing},
		"unused driver":        {"init: true}\nvolumes:\n  db: {driver: rexray", ""},
		"another service does": {"volumes: [\"./certs:/certs:ro\"]}\n  acme: {image: \"acme:1\", volumes: [\"./certs:/out\"]", ""},
	} {
		for _, isNew := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/new=", isNew), func(t *testing.T) {
				w, run := threeNodes(t)
				if !isNew {
					w.pushFiles("c1", shopWith("init: true"))
					run("settle", "")
				}
				w.pushFiles("c2", shopWith(c.keys))
				if got := w.heldStacks(); got != c.want {
					t.Fatalf("held are %q, want %q", got, c.want)
				}
				if c.want != "" {
					w.approveHold("shop")
					w.pushFiles("c2", shopWith(c.keys))
				}
				run("settle", "")
				w.pushFiles("c3", shopWith("hostname: later, "+c.keys))
				if got := w.heldStacks(); got != "" {
					t.Errorf("a later commit holds %q again", got)
				}
			})
		}
	}
}

func TestSuppliedInputHoldsWhenItIsLostAgain(t *testing.T) {
	w, run := threeNodes(t)
	files := shopWith(`command: [redis, "${PASSWORD}"]`)
	for i, step := range []struct {
		variables []manifest.Variable
		want      string
	}{
		{nil, "shop:input.missing"},
		{[]manifest.Variable{{Name: "PASSWORD", Value: "x", Plain: true}}, ""},
		{nil, "shop:input.missing"},
		{[]manifest.Variable{{Name: "PASSWORD", Plain: true}}, ""},
	} {
		w.pushFiles("c1", files, manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: "shop"}, Variables: step.variables})
		run("settle", "")
		if got := w.heldStacks(); got != step.want {
			t.Fatalf("step %d: held are %q, want %q", i, got, step.want)
		}
	}
}

func TestUpgradeRecordsWhatAStackAlreadyLacks(t *testing.T) {
	w, run := threeNodes(t)
	const keys = `command: [redis, "${PASSWORD}"], volumes: ["db:/data"]}` + "\nvolumes:\n  db: {driver: rexray"
	w.pushFiles("c1", shopWith("init: true"))
	run("settle", "")
	source, _ := w.view().Sources.Get("fleet")
	source.Value.Reading = compat.InputsReading - 1
	w.put(state.Put("fleet", source.Version, source.Value))
	for i, files := range []map[string]string{shopWith(keys), shopWith("hostname: later, " + keys)} {
		w.pushFiles(fmt.Sprint("c", i+2), files)
		if run("settle", ""); w.heldStacks() != "" {
			t.Fatalf("commit %d holds %s", i+2, w.heldStacks())
		}
	}
	if w.pushFiles("c4", shopWith(`user: "${OTHER}", `+keys)); w.heldStacks() == "" {
		t.Error("a variable that is new after the upgrade holds nothing")
	}
}

func TestEachMissingInputIsShown(t *testing.T) {
	w, _ := threeNodes(t)
	w.pushFiles("c1", shopWith(`user: "${OPT}", volumes: [./app.conf:/app.conf]`))
	st, _ := status.OfStack(w.view(), "shop")
	if got := fmt.Sprint(st.Reasons); !strings.Contains(got, "OPT") || !strings.Contains(got, "app.conf") {
		t.Errorf("an approval would release more than %s", got)
	}
}
