//go:build acceptance

package kubernetes_test

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/fluxcd/pkg/envsubst"
)

func pick(r *rand.Rand, choices ...string) string { return choices[r.IntN(len(choices))] }

// A targetPath means what it means to `helm template --set`, whether its value is in a ConfigMap or sealed.
func TestTargetPathAgreesWithHelm(t *testing.T) {
	r, refused := rand.New(rand.NewPCG(1, 2)), 0
	for range 40 {
		path := pick(r, "settings.a", "settings.a.b", `settings.a\.b.c`, "settings.list[1]", "settings.list[0].name")
		value := pick(r, "text", "false", "TRUE", "null", "0", "007", "12", "1.5", `a\,b`, "a,b", "{x,y}", "a=b", "a b", `a\\b`)
		kind, field, _ := strings.Cut(pick(r, "ConfigMap data", "Secret stringData"), " ")
		o := withSealed(t, fluxEntry+showChart(`A: {{ .Values.settings | toJson | quote }}`)+"-- cluster/all.yaml --\n"+
			fmt.Sprintf("{apiVersion: v1, kind: %s, metadata: {name: v}, %s: {k: %q}}\n---\n", kind, field, value)+showRelease+
			fmt.Sprintf("  valuesFrom: [{kind: %s, name: v, valuesKey: k, targetPath: %q}]\n", kind, path), nil)
		helm := exec.Command("helm", "template", filepath.Join(o.Root, "chart"), "--set", path+"="+value)
		helm.Env = []string{"HOME=" + t.TempDir()}
		out, err := helm.CombinedOutput()
		b := load(t, o)
		if _, hasFailed := err.(*exec.ExitError); hasFailed { //nolint:errorlint // Run does not wrap it
			expectRefusal(t, b, "key k of v")
			refused++
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		want, _ := strconv.Unquote(regexp.MustCompile(`value: (.*)`).FindStringSubmatch(string(out))[1])
		if kind == "Secret" && value == "12" { // a sealed number stays text, so that a numeric password keeps its digits
			want = strings.Replace(want, "12", `"12"`, 1)
		}
		if got := environment(t, b)["A"]; got != want {
			t.Errorf("%s=%s from a %s gives %s, but Helm %s", path, value, kind, got, want)
		}
	}
	if refused == 0 || refused > 10 {
		t.Errorf("Helm refused %d inputs", refused)
	}
}

// Expressions give what Flux's envsubst gives, whichever variables are sealed.
func TestSubstitutionAgreesWithEnvsubst(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	values := map[string]string{"A": "Example.org", "B": "a-b.c-d", "C": "x"}
	for range 8 {
		sealed, plain, want, env := map[string]string{}, "EMPTY: ''", map[string]string{}, ""
		for _, name := range []string{"A", "B", "C"} {
			if r.IntN(2) == 0 {
				sealed[name] = values[name]
			} else {
				plain += ", " + name + ": " + values[name]
			}
		}
		for i := range 50 {
			text := "t"
			for range 1 + r.IntN(3) {
				text += pick(r, "", "-", "$", "$$", "/") + "${" + pick(r, "A", "B", "C", "EMPTY", "UNSET") + pick(r, "", "^", "^^", ",,",
					":=d", ":-${C}", ":2", ":1:3", "/./-", "//-/${C}", "#*.", "%%-*", ":=${A,,}") + "}"
			}
			result, err := envsubst.Eval(text+"t", func(name string) (string, bool) { return values[name], true })
			if err != nil {
				t.Fatal(text, err)
			}
			want[fmt.Sprint("V", i)] = strings.ReplaceAll(result, "$$", "$") // Kubernetes' own escape
			env += fmt.Sprintf("{name: V%d, value: %q},", i, text+"t")
		}
		expectEnvironment(t, load(t, withSealed(t, fluxEntry+"-- cluster/all.yaml --\n"+
			kustomization("app", "postBuild: {substitute: {"+plain+"}}")+"-- app/a.yaml --\n"+envPod("a", "", env), sealed)), want)
	}
}
