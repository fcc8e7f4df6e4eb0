package onboard

import (
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// initTool returns the files of init for a stack with a service that mounts docker.sock.
func initTool(t *testing.T, tool string, settings []byte) map[string]string {
	t.Helper()
	o := compose.Options{Root: t.TempDir(), Source: "home", Settings: settings}
	check(t, os.CopyFS(o.Root, fstest.MapFS{"app/compose.yaml": {Data: []byte(`services:
  db: {image: postgres:17, container_name: rows}
  web: {image: nginx:1, labels: [com.centurylinklabs.watchtower.enable=true]}
  tool: {volumes: [/var/run/docker.sock:/var/run/docker.sock], ` + tool + "}\n")}}))
	result, err := Inspect(t.Context(), o, time.Time{})
	check(t, err)
	files := map[string]string{}
	for _, f := range result.Files {
		files[path.Base(f.Name)] = f.Content
	}
	if settings == nil {
		o.Settings = []byte(files[settingsFile])
	}
	b, err := compose.Load(t.Context(), o)
	if check(t, err); manifest.HasErrors(b.Problems) {
		t.Fatal(b.Problems)
	}
	return files
}

func TestWatchtowerBecomesRule(t *testing.T) {
	const daily, merged = "schedule: 0 4 * * *; ", "automerge: [digest]"
	for options, want := range map[string]string{
		"command: --cleanup --interval 30":                    daily + merged,
		"command: [-c, -s, '0 */30 3 * * SUN']":               `schedule: "*/30 3 * * SUN"; ` + merged,
		"environment: [WATCHTOWER_MONITOR_ONLY=true]":         "schedule: 0 4 * * *",
		"environment: [WATCHTOWER_LABEL_ENABLE=true]":         daily + merged + "; exclude: [app/db]",
		"environment: [WATCHTOWER_LABEL_ENABLE=false]":        daily + merged,
		"environment: [WATCHTOWER_DISABLE_CONTAINERS=rows]":   daily + merged + "; exclude: [app/db]",
		"environment: ['WATCHTOWER_DISABLE_CONTAINERS=ro.*']": "schedule: 0 4 * * *",
		"command: --cleanup rows":                             daily + merged + "; exclude: [app/web]",
		"command: -R":                                         "schedule: 0 4 * * *",
		"command: --http-api-update":                          "schedule: 0 4 * * *",
		"environment: [WATCHTOWER_NO_RESTART=true]":           "schedule: 0 4 * * *",
		"environment: [TZ=Australia/Sydney]":                  daily + "timezone: Australia/Sydney; " + merged,
		"command: [-s, '0 0 3 ? * SUN']":                      "schedule: 0 3 * * SUN; " + merged,
		"command: [-s, '@weekly']":                            `schedule: "@weekly"; ` + merged,
		"command: --scope=a":                                  "schedule: 0 4 * * *",
	} {
		_, rule, _ := strings.Cut(initTool(t, "image: containrrr/watchtower, "+options, nil)[settingsFile], "all: true\n")
		var got []string
		for line := range strings.Lines(rule) {
			if line = strings.TrimSpace(line); line[0] != '#' {
				got = append(got, line)
			}
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s: got %q, want %s", options, got, want)
		}
	}
}

func TestAdviceForDockerWriters(t *testing.T) {
	for image, want := range map[string]string{
		"containrrr/watchtower":  "imageUpdates:\n  - all: true",
		"portainer/portainer-ce": "Remove it; use gitopsd's web UI",
		"gitlab/gitlab-runner":   "Move app.engine.yaml to app/",
		"forgejo/runner":         "Move app.engine.yaml to app/",
		"acme/tool":              "If it creates containers",
		"traefik":                "",
	} {
		files := initTool(t, "image: "+image, []byte("stacks: [{path: app}]\n"))
		if got := files["docker.txt"]; !strings.Contains(got, want) || (want == "") != (got == "") {
			t.Errorf("%s: got %q, want %q", image, got, want)
		}
		if strings.Contains(files["exemptions.yaml"], "\n  - rule") {
			t.Errorf("%s: an exemption is enabled:\n%s", image, files["exemptions.yaml"])
		}
	}
}

func TestEngineJoinsTheNetworksOfItsClient(t *testing.T) {
	files := initTool(t, "image: gitea/act_runner, networks: [ci]}\nnetworks: {ci: {}", nil)
	if got := files["app.engine.yaml"]; !strings.Contains(got, "networks: [ci]") {
		t.Error(got)
	}
}

func TestEarlierWatchtowerRuleGetsWarning(t *testing.T) {
	for comment, want := range map[string]bool{"# This replaces Watchtower, which": true, "": false} {
		settings := comment + "\nimageUpdates: [{all: true, automerge: [digest, patch]}]"
		b, err := compose.Load(t.Context(), compose.Options{Root: t.TempDir(), Source: "home", Settings: []byte(settings)})
		check(t, err)
		if strings.Contains(string(manifest.Canonical(b.Problems)), "pinned tag") != want {
			t.Errorf("%q: %v", comment, b.Problems)
		}
	}
}

func TestReadOnlyHostPathsAreOnlyProposedForBackups(t *testing.T) {
	o := compose.Options{Root: t.TempDir(), Source: "home"}
	check(t, os.CopyFS(o.Root, fstest.MapFS{"app/compose.yaml": {Data: []byte(`services:
  web: {image: nginx:1, volumes: ["/srv/photos:/a:ro", "/srv/data:/b", "/srv/data/keys:/c:ro", "/etc/localtime:/d:ro"]}
`)}}))
	result, err := Inspect(t.Context(), o, time.Time{})
	check(t, err)
	if text := result.Files[0].Content; !strings.Contains(text, "  ## include: [/srv/photos]\n") {
		t.Errorf("gitops.yaml lacks the proposal:\n%s", text)
	}
}
