package worker

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type fixedView struct {
	taskrun.Log
	view *state.View
}

func (l fixedView) View() *state.View { return l.view }

// echoingInspector fails each command after printing it.
type echoingInspector struct{ runtime.Inspector }

func (echoingInspector) Exec(_ context.Context, _ string, req runtime.ExecRequest) (int, error) {
	_, err := io.WriteString(req.Stderr, strings.Join(req.Command, " "))
	return 1, err
}

func TestHealthCheckOutputHidesSealedValues(t *testing.T) {
	placeholder := manifest.Placeholder("", "PW")
	use := manifest.SecretUse{Secret: manifest.SealedPrefix + "shop/web", Target: manifest.ValuesTarget, Ref: "1"}
	s := state.New()
	command := state.Command{Format: 1, Items: []state.Item{{state.Set(use.Secret, state.Secret{Ref: use.Ref})}}}
	if _, err := s.Apply(1, 1, manifest.Canonical(command)); err != nil {
		t.Fatal(err)
	}
	var a converge.Assignment
	a.Spec.Containers = []manifest.Container{{Name: "web", Secrets: []manifest.SecretUse{use}}}
	var w *Worker
	for value, want := range map[string]string{
		"canary":                       "1: login ***",
		"first\ncanary":                "1: ***",
		strings.Repeat("canary", 100):  "1: login ***",
		strings.Repeat("canary", 1000): "exited with 1",
	} {
		open := func(state.Secret) ([]byte, error) {
			return manifest.Canonical(manifest.SealedValues{placeholder: value}), nil
		}
		w = New(Config{Log: fixedView{view: s.View()}, Inspector: echoingInspector{}, OpenSecret: open})
		if text := w.MaskOutput(&a.Spec, "login "+value); strings.Contains(text, "canary") {
			t.Errorf("a value of %d bytes is not masked", len(value))
		}
		err := w.checkExec(t.Context(), &a, "id", []string{"login", placeholder},
			manifest.Health{Timeout: manifest.Duration(time.Minute)})
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("a value of %d bytes: %v", len(value), err)
		}
	}
	a.Spec.Containers[0].Secrets[0].Ref = "2"
	if _, err := w.host.SealedValues(&a); err == nil {
		t.Error("the values of another version were used")
	}
}
