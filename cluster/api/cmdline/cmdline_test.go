package cmdline

import (
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkFields fails for a setting that the command would lose, and for a credential that it would print.
func checkFields[Spec any](t *testing.T, command func(Spec) Command, except string) {
	t.Helper()
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Spec]()) {
		if field.Anonymous {
			continue
		}
		var spec Spec
		without := command(spec).String()
		switch value := reflect.ValueOf(&spec).Elem().FieldByIndex(field.Index); value.Kind() {
		case reflect.String:
			value.SetString("marker")
		case reflect.Bool:
			value.SetBool(true)
		case reflect.Slice:
			value.Set(reflect.MakeSlice(field.Type, 1, 1))
		case reflect.Pointer:
			value.Set(reflect.New(field.Type.Elem()))
		default:
			value.SetInt(7)
		}
		with := command(spec).String()
		if with == without && !slices.Contains(strings.Fields(except), field.Name) {
			t.Errorf("%s lacks %s", with, field.Name)
		}
		if field.Type == reflect.TypeFor[api.Word]() && strings.Contains(with, "marker") {
			t.Errorf("%s reveals %s", with, field.Name)
		}
	}
}

func TestCommandsHaveEverySettingAndNoCredential(t *testing.T) {
	checkFields(t, NotifyAdd, "URL")
	checkFields(t, HookSet, "URL")
	checkFields(t, StoreSet, "")
	checkFields(t, RepositoryAdd, "AbsentSnapshots NoState")
}

func TestWarnOfDropped(t *testing.T) {
	old := api.NotifySettings{Stacks: []string{"blog", "shop-*"}, Severity: "error", Logs: true}
	for want, next := range map[string]api.NotifySettings{
		"":                        {Stacks: []string{"shop-*", "wiki", "blog"}, Severity: "warning", Logs: true},
		"--stack 'shop-*'":        {Stacks: []string{"blog", "wiki"}, Severity: "error", Logs: true},
		"--severity error --logs": {Stacks: old.Stacks, Severity: "info"},
	} {
		result := WarnOfDropped(api.Result{},
			NotifyAdd(api.NotifySpec{NotifySettings: old}), NotifyAdd(api.NotifySpec{NotifySettings: next}))
		_, rest, _ := strings.Cut(result.Message, "`")
		if got, _, _ := strings.Cut(rest, "`"); got != want {
			t.Errorf("got %q, want it to name %q", result.Message, want)
		}
	}
}

func TestShellReadsQuotedWords(t *testing.T) {
	for _, word := range []string{"*", "Pat O'Neil <pat@example.org>", "~/$HOME", `a\b "c"`, "#1"} {
		got, err := exec.CommandContext(t.Context(), "sh", "-c", "printf %s "+manifest.ShellWord(word)).Output()
		if err != nil || string(got) != word {
			t.Errorf("%q is read as %q: %v", word, got, err)
		}
	}
}
