package accept_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// pushFiles renders real files with some stored variables, and accepts them as a commit.
func pushFiles(w *world.World, commit string, files map[string]string, stored ...manifest.VariableSet) {
	w.T.Helper()
	w.Accept(accept.Intake{Source: "fleet", Bundle: renderFiles(w, commit, files, stored...), Compared: true})
}

func renderFiles(w *world.World, commit string, files map[string]string, stored ...manifest.VariableSet) *manifest.Bundle {
	w.T.Helper()
	root := w.T.TempDir()
	for name, text := range files {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			w.T.Fatal(err)
		}
	}
	b, err := compose.Load(context.Background(), compose.Options{
		Root: root, Source: "fleet", Revision: manifest.Revision{Ref: "main", Commit: commit}, Values: &manifest.Values{Sets: stored},
	})
	if err != nil || manifest.HasErrors(b.Problems) {
		w.T.Fatal(err, b.Problems)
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
				w, run := world.ThreeNodes(t)
				if !isNew {
					pushFiles(w, "c1", shopWith("init: true"))
					run("settle", "")
				}
				pushFiles(w, "c2", shopWith(c.keys))
				if got := heldStacks(w); got != c.want {
					t.Fatalf("held are %q, want %q", got, c.want)
				}
				if c.want != "" {
					approveHold(w, "shop")
					pushFiles(w, "c2", shopWith(c.keys))
				}
				run("settle", "")
				pushFiles(w, "c3", shopWith("hostname: later, "+c.keys))
				if got := heldStacks(w); got != "" {
					t.Errorf("a later commit holds %q again", got)
				}
			})
		}
	}
}

func TestSuppliedInputHoldsWhenItIsLostAgain(t *testing.T) {
	w, run := world.ThreeNodes(t)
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
		pushFiles(w, "c1", files, manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: "shop"}, Variables: step.variables})
		run("settle", "")
		if got := heldStacks(w); got != step.want {
			t.Fatalf("step %d: held are %q, want %q", i, got, step.want)
		}
	}
}

func TestUpgradeRecordsWhatAStackAlreadyLacks(t *testing.T) {
	w, run := world.ThreeNodes(t)
	const keys = `command: [redis, "${PASSWORD}"], volumes: ["db:/data"]}` + "\nvolumes:\n  db: {driver: rexray"
	pushFiles(w, "c1", shopWith("init: true"))
	run("settle", "")
	source, _ := w.View().Sources.Get("fleet")
	source.Value.Reading = compat.InputsReading - 1
	w.Put(state.Put("fleet", source.Version, source.Value))
	for i, files := range []map[string]string{shopWith(keys), shopWith("hostname: later, " + keys)} {
		pushFiles(w, fmt.Sprint("c", i+2), files)
		if run("settle", ""); heldStacks(w) != "" {
			t.Fatalf("commit %d holds %s", i+2, heldStacks(w))
		}
	}
	if pushFiles(w, "c4", shopWith(`user: "${OTHER}", `+keys)); heldStacks(w) == "" {
		t.Error("a variable that is new after the upgrade holds nothing")
	}
}

func TestEachMissingInputIsShown(t *testing.T) {
	w, _ := world.ThreeNodes(t)
	pushFiles(w, "c1", shopWith(`user: "${OPT}", volumes: [./app.conf:/app.conf]`))
	st, _ := status.OfStack(w.View(), "shop")
	if got := fmt.Sprint(st.Reasons); !strings.Contains(got, "OPT") || !strings.Contains(got, "app.conf") {
		t.Errorf("an approval would release more than %s", got)
	}
}
