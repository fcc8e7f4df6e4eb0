package api

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestWebUIHasTheComposeKeys(t *testing.T) {
	table, err := json.MarshalIndent(map[string]any{
		"service": composeKeys, "stack": stackKeys, "nested": nestedKeys, "flags": flagValues,
	}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.File(t, "web/ui/src/api/compose-keys.json", string(table)+"\n", *update)
}

func TestChangesReadAsWritten(t *testing.T) {
	for path, want := range map[string]string{
		"web ignoresAnswers":    "x-gitops.rollout.checkAnswers: false to true",
		"web skipsCheckpoints":  "x-gitops.rollout.checkpoint: false to true",
		"web keepUnhealthy":     "x-gitops.restartUnhealthy: false to ",
		"web update.startFirst": "deploy.update_config.order: start-first to stop-first",
		"web routes[0].h2c":     "x-gitops.route[0].protocol: h2c to ",
		" rollbackStack":        "rollback: stack to ",
		" pruneOff":             "prune: false to true",
	} {
		service, field, _ := strings.Cut(path, " ")
		c := AsWritten(manifest.Change{Path: field, Old: "true"}, service, true)
		if got := fmt.Sprintf("%s: %s to %s", c.Path, c.Old, c.New); got != want {
			t.Errorf("%s: got %q, want %q", field, got, want)
		}
	}
}

func TestEveryFieldHasItsComposeKey(t *testing.T) {
	const (
		sameName = "name image platform runtime uts umask entrypoint command user secrets privileged devices ulimits init tty " +
			"logging labels networks ports hostname domainname dns sysctls pid ipc node project"
		notWritten   = "containers imageDigest nextImageDigest sensitive clusterWide mustComplete"
		otherFormats = "kind frontends fsGroup release definition startup usesFields nonRoot stopDelay scratchVolumes optional endsRun"
	)
	known := strings.Fields(sameName + " " + notWritten + " " + otherFormats)
	for _, object := range []reflect.Type{reflect.TypeFor[manifest.Service](), reflect.TypeFor[manifest.Container]()} {
		for field := range object.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if name != "" && name != "-" && composeKeys[name] == "" && !slices.Contains(known, name) {
				t.Errorf("plans would show the internal name %s; add it to composeKeys", name)
			}
		}
	}
}
