package onboard

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/compose"
)

func kustomization(name, spec string) string {
	return fmt.Sprintf("{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: %s}, spec: {%s}}", name, spec)
}

func TestInitEnablesWhatFluxDeploys(t *testing.T) {
	type files = map[string]string
	const list, onlyMail = "apps/kustomization.yaml", "resources:\n- mail/ks.yaml\n# - chat/ks.yaml\n"
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"all":                {nil, "chat mail"},
		"commented out":      {files{list: onlyMail}, "mail"},
		"cluster elsewhere":  {files{list: onlyMail, "home/all.yaml": ""}, "mail"},
		"suspended":          {files{"apps/chat/ks.yaml": kustomization("chat", "path: apps/chat/app, suspend: true")}, "mail"},
		"suspended parent":   {files{"home/all.yaml": kustomization("all", "path: apps, suspend: true")}, ""},
		"patched":            {files{list: onlyMail + "- chat/ks.yaml\npatches: [{target: {kind: Kustomization, name: ch.*}}]"}, "mail"},
		"unlisted directory": {files{"archive/old/pod.yaml": "kind: Pod"}, "chat mail"},
		"loose workload":     {files{list: onlyMail + "- job.yaml", "apps/job.yaml": "kind: CronJob"}, "mail all-Kustomization/mail"},
		"two clusters": {files{
			"edge/all.yaml": kustomization("all", "path: few"), "few/kustomization.yaml": "resources: [../apps/mail/ks.yaml]",
		}, "mail"},
	} {
		all := files{"home/all.yaml": kustomization("all", "path: apps"), list: "resources: [mail/ks.yaml, chat/ks.yaml]"}
		for _, app := range []string{"chat", "mail"} {
			all["apps/"+app+"/ks.yaml"] = kustomization(app, "path: apps/"+app+"/app")
			all["apps/"+app+"/app/pod.yaml"] = "kind: Pod"
		}
		maps.Copy(all, c.files)
		tree := fstest.MapFS{}
		for file, text := range all {
			tree[file] = &fstest.MapFile{Data: []byte(text)}
		}
		o := compose.Options{Root: t.TempDir(), Source: "home"}
		check(t, os.CopyFS(o.Root, tree))
		entries, err := proposeOtherFormats(o, nil)
		check(t, err)
		var enabled []string
		for _, e := range entries {
			if e.disabled == "" {
				enabled = append(enabled, strings.Join(append([]string{e.name}, e.skip...), "-"))
			}
		}
		if strings.Join(enabled, " ") != c.want {
			t.Errorf("%s: want %q enabled in\n%s", name, c.want, entries.text())
		}
	}
}
