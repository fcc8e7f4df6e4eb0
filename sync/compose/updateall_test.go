package compose

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestOneRuleCoversAllImages(t *testing.T) {
	b := load(t, Options{Root: writeTree(t, map[string]string{
		"gitops.yaml": `imageUpdates:
- {all: true, group: all, exclude: [old, "*/db"]}
- {all: true, stack: blog, group: image}
- {stack: shop, service: cache, semver: ^7}`,
		"shop/compose.yaml": `services:
  web: {image: web:1.2.3}
  proxy: {image: proxy}
  db: {image: db:1}
  cache: {image: cache:7}
  local: {image: local:1, pull_policy: never}
  unpulled: {image: a:1, labels: [com.centurylinklabs.watchtower.no-pull=true]}
  skipped: {image: a:1, labels: [com.centurylinklabs.watchtower.enable=false]}`,
		"blog/compose.yaml": "services: {db: {image: db:1}}",
		"old/compose.yaml":  "services: {web: {image: web:1}}",
	})})
	var got []string
	for _, r := range b.Automation.ImageUpdates {
		got = append(got, fmt.Sprintf("%s/%s %q %t", r.Stack, r.Service, r.Group, r.Digest))
	}
	const want = `shop/cache "" false; blog/db "blog docker.io/library/db" true; ` +
		`shop/proxy "all stacks" true; shop/web "all stacks" false`
	if strings.Join(got, "; ") != want {
		t.Errorf("got %q, %v", got, b.Problems)
	}
	for rule, want := range map[string]string{
		"all: true, semver: ^1":                           "cannot be combined",
		"all: true, automerge: [major]":                   "within upTo",
		"all: true, schedule: daily":                      "daily",
		"stack: a, service: b, digest: true, upTo: patch": "need all: true",
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{"gitops.yaml": "imageUpdates: [{" + rule + "}]"})})
		if got := fmt.Sprint(b.Problems); !strings.Contains(got, want) || !strings.Contains(got, "gitops.yaml:1") {
			t.Errorf("%s: got %s", rule, got)
		}
	}
}

func TestUncomparedTagsGetAPattern(t *testing.T) {
	noticesOf := func(tag, rules string) string {
		return fmt.Sprint(load(t, Options{Root: writeTree(t, map[string]string{
			"gitops.yaml": "imageUpdates: [" + rules + "]", "shop/compose.yaml": "services: {web: {image: 'a:" + tag + "'}}",
		})}).Problems)
	}
	for tag, pattern := range map[string]string{
		"1.41.3.9314-a0bfb8370": `(\d+\.\d+\.\d+\.\d+)-[0-9a-f]+`,
		"2026.6.2-e964708c0":    `(\d+\.\d+\.\d+)-[0-9a-f]+`,
		"10.10.7ubu2404-ls70":   `(\d+\.\d+\.\d+)ubu\d+-ls\d+`,
		"v1.2.3-pg15-r4":        `v(\d+\.\d+\.\d+)-pg15-r\d+`,
	} {
		advice := "{stack: shop, service: web, pattern: '" + pattern + "'}"
		if got := noticesOf(tag, "{all: true}"); !strings.Contains(got, advice) {
			t.Errorf("%s: got %s, want %s", tag, got, advice)
		}
		for _, rules := range []string{"{all: true}, " + advice, "{all: true, digest: true}", "{all: true, exclude: [shop]}"} {
			if got := noticesOf(tag, rules); got != "[]" {
				t.Errorf("%s with %s: got %s", tag, rules, got)
			}
		}
	}
	for tag := range strings.FieldsSeq("latest 16-alpine 1.2.3 1.2.3-rc1 1.2.3-pg15 1.2.3-alpine3.19 4.0.17.2952-ls312") {
		if got := noticesOf(tag, "{all: true}"); strings.Contains(got, "update-uncompared") {
			t.Errorf("%s: got %s", tag, got)
		}
	}
}

func TestUpdateImageInVariable(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("a", 64)
	for _, c := range []struct{ image, env, next, wantImage, wantEnv string }{
		{"web:${TAG}", "TAG=0\r\nexport TAG=\"1\" # c\r\n", "web:2", "", "TAG=0\r\nexport TAG=\"2\" # c\r\n"},
		{"web:v${TAG:?set it}-slim", "TAG=1", "web:v2-slim" + digest, "web:v${TAG:?set it}-slim" + digest, "TAG=2"},
		{"web:$TAG", "TAG=1", "web:1" + digest, "web:$TAG" + digest, ""},
		{"web:${TAG}", "TAG=1@sha256:" + strings.Repeat("b", 64), "web:2" + digest, "", "TAG=2" + digest},
		{"${IMAGE}", "IMAGE=r.test/web:1", "r.test/web:2", "", "IMAGE=r.test/web:2"},
		{"web:${TAG:-1}", "OTHER=1", "web:2", "web:${TAG:-2}", ""},
		{"web:${TAG}", "V=1\nTAG=$V", "web:2", "does not hold the running tag", ""},
		{"web:${STORED}", "STORED=0", "web:2", "does not hold the running tag", ""},
		{"web:${STORED:-0}", "", "web:2", "is not set in Git", ""},
	} {
		text := func(image string) string { return fmt.Sprintf("services: {web: {image: '%s'}}", image) }
		root := writeTree(t, map[string]string{
			"gitops.yaml": "imageUpdates: [{all: true}]", "shop/compose.yaml": text(c.image), "shop/.env": c.env,
		})
		e := Editor{Tree: os.DirFS(root), Bundle: load(t, Options{Root: root, Vars: map[string]string{"STORED": "1"}})}
		err := e.UpdateImage("shop", "", "web", c.next)
		got := string(e.Changed["shop/compose.yaml"]) + fmt.Sprint(err)
		if !strings.Contains(got, c.wantImage) || (c.wantImage == "" && got != "<nil>") || string(e.Changed["shop/.env"]) != c.wantEnv {
			t.Errorf("%+v: got %s, %q", c, got, e.Changed["shop/.env"])
		}
	}
}

func TestRuleWarnsOnlyAboutWhatIsMissing(t *testing.T) {
	for settings, want := range map[string]string{
		"imageUpdates: [{stack: shop, service: wbe, digest: true}]":   "service shop/wbe is missing",
		"imageUpdates: [{stack: shpo, service: web, digest: true}]":   "service shpo/web is missing",
		"imageUpdates: [{all: true, stack: shpo}]":                    "stack shpo is missing",
		"promotions: [{from: shpo, to: shop, after: 0s}]":             "stack shpo is missing",
		"imageUpdates: [{stack: broken, service: web, digest: true}]": "",
		"promotions: [{from: broken, to: shop, after: 0s}]":           "",
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"gitops.yaml":         settings,
			"shop/compose.yaml":   "services: {web: {image: 'web:1'}}",
			"broken/compose.yaml": "services: {web: {image: 'web:1', volume: [a]}}",
		})})
		got := ""
		for _, p := range b.Problems {
			if p.File == "gitops.yaml" {
				got += p.Message
			}
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", settings, got, want)
		}
	}
}
