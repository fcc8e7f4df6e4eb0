package policy

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestTightenedChecksOnlyWarnAboutDeployedStacks(t *testing.T) {
	e := newEngine(t, Options{})
	bind := func(source, propagation string) manifest.Stack {
		mount := map[string]any{"kind": "bind", "source": source, "target": "/m", "propagation": propagation}
		return fixture{Container: map[string]any{"mounts": []any{mount}}}.stack(t)
	}
	env := func(name string) manifest.Stack {
		return fixture{Container: map[string]any{"env": map[string]any{name: "abc"}}}.stack(t)
	}
	for i, c := range []struct {
		rule           string
		deployed, next manifest.Stack
		want           manifest.Severity
	}{
		{"baseline/host-paths", bind("/home/a", ""), bind("/home/a", ""), manifest.Warn},
		{"baseline/host-paths", bind("/home/a", ""), bind("/home/b", ""), manifest.Error},
		{"baseline/host-paths", bind("/etc", ""), bind("/etc", ""), manifest.Error},
		{"restricted/mount-propagation", bind("/mnt", "shared"), bind("/mnt", "shared"), manifest.Warn},
		{"restricted/mount-propagation", bind("/mnt", ""), bind("/mnt", "shared"), manifest.Error},
		{"restricted/literal-secrets", env("DB_PW"), env("DB_PW"), manifest.Warn},
		{"restricted/literal-secrets", env("DB_PASSWORD"), env("DB_PASSWORD"), manifest.Error},
	} {
		deployed := func() (manifest.Stack, bool) { return c.deployed, true }
		var got manifest.Severity
		for _, f := range review(t, e, Input{Stack: c.next, Sets: []string{Restricted}, Deployed: deployed}).Findings {
			if f.Rule == c.rule {
				got += f.Severity
			}
		}
		if got != c.want {
			t.Errorf("case %d, %s: got %q, want %q", i, c.rule, got, c.want)
		}
	}
	if e.Behind(t.Context(), &manifest.Stack{}, "/home/a", "/etc", false) == nil {
		t.Error("a tolerated home directory may link to /etc")
	}
}

func TestExemptionOfAnUnknownService(t *testing.T) {
	x := Exemption{Rule: "baseline/privileged", Stack: "shop", Service: "Web", File: ExemptionsFile, Line: 2}
	v := review(t, newEngine(t, Options{Source: Source{Exemptions: []Exemption{x}}}), Input{Stack: fixture{}.stack(t)})
	if len(v.Findings) != 1 || !strings.HasPrefix(v.Findings[0].String(), "exemptions.yaml:2: notice") || !v.Allowed() {
		t.Errorf("got %+v", v)
	}
}

func TestOneMistakeGivesOneError(t *testing.T) {
	for text, want := range map[string]string{
		"exemptions:\n\t- rule: a\n": "exemptions.yaml:2: indent with spaces, not with tabs",

		"exemptions:\n- {rule: a, stack: b, reason: c,\n  until: 1.2.2099}\n": "exemptions.yaml:3: ",
	} {
		_, err := LoadSource(fstest.MapFS{ExemptionsFile: {Data: []byte(text)}})
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestRulesSeeNoSecretInCommandsOrMarkedFields(t *testing.T) {
	stack := fixture{
		Container: map[string]any{
			"env": map[string]any{"PAY": "hunter2"}, "command": []any{"redis://:hunter2@db", "--password", "hunter2"},
		},
		Service: map[string]any{"sensitive": []any{"containers[web].env.PAY"}},
	}.stack(t)
	v, err := inputValue(Input{Stack: stack}, nil, configFacts{})
	if err != nil || strings.Contains(v.String(), "hunter2") {
		t.Errorf("got %v, %v", v, err)
	}
}
