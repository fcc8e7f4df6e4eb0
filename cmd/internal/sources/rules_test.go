package sources

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func renderFor(t *testing.T, cluster string, files repo.Files) *manifest.Bundle {
	t.Helper()
	b, err := render.Load(t.Context(), render.Options{Readers: formats.Readers, Root: writeWorkTree(t, files), Cluster: cluster})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestEachRuleHasOneCluster(t *testing.T) {
	const (
		clusters  = "clusters: {prod: {}, staging: {}}\n"
		override  = "stacks: [{name: site, clusters: {prod: {files: [prod.yaml]}}}]\n"
		separate  = "stacks: [{name: site, only: [staging]}, {name: shop, only: [prod]}]\n"
		promotion = "promotions: [{from: site, file: site/prod.yaml, after: 1h}]\n"
		toShop    = "promotions: [{from: site, to: shop, after: 1h}]\n"
		update    = "imageUpdates: [{stack: site, service: web, semver: ^1}]\n"
	)
	inProd := func(rule string) string { return strings.Replace(rule, "}]", ", cluster: prod}]", 1) }
	for name, c := range map[string]struct{ settings, staging, prod, problem string }{
		"override":          {clusters + override + promotion + update, "site/web promote", "", ""},
		"unlisted clusters": {override + promotion + update, "site/web promote", "", ""},
		"update of target":  {clusters + override + promotion + inProd(update), "promote", "", "from a promotion"},
		"to itself":         {clusters + override + inProd(promotion), "", "", "promote to itself"},
		"shared image":      {clusters + override + promotion + "imageUpdates: [{all: true, stack: site}]", "site/web promote", "", "site/db"},
		"missing file":      {clusters + override + strings.Replace(promotion, "prod", "prd", 1), "", "", "does not exist"},
		"ambiguous":         {clusters + update, "", "site/web", "set cluster:"},
		"named":             {clusters + inProd(update), "", "site/web", ""},
		"unknown cluster":   {inProd(update), "", "", "no cluster under"},
		"notify":            {clusters + strings.Replace(update, "^1", "^1, mode: notify", 1), "site/web", "site/web", ""},
		"stack elsewhere":   {clusters + separate + toShop, "", "", "use file:"},
		"one cluster":       {clusters + inProd(toShop) + inProd("imageUpdates: [{all: true}]"), "", "site/db site/web promote", ""},
		"separate stacks": {
			clusters + separate + "imageUpdates: [{all: true}]\npromotions: [{from: site, file: shop/compose.yaml, after: 1h}]",
			"site/db site/web promote", "", "",
		},
	} {
		const web = "services: {web: {image: 'web:1.0.0'}}"
		files := repo.Files{
			"gitops.yaml": c.settings, "site/prod.yaml": web, "shop/compose.yaml": web,
			"site/compose.yaml": "services: {web: {image: 'web:1.0.0'}, db: {image: 'db:1.0.0'}}",
		}
		problems := ""
		for cluster, want := range map[string]string{"staging": c.staging, "prod": c.prod} {
			b := renderFor(t, cluster, files)
			var rules []string
			for _, rule := range b.Automation.ImageUpdates {
				rules = append(rules, rule.Stack+"/"+rule.Service)
			}
			if got := strings.Join(append(rules, slices.Repeat([]string{"promote"}, len(b.Automation.Promotions))...), " "); got != want {
				t.Errorf("%s: %s runs %q, want %q", name, cluster, got, want)
			}
			for _, p := range b.Problems {
				if p.File == "gitops.yaml" {
					problems += p.Message
				}
			}
		}
		if !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
			t.Errorf("%s: got the problems %q, want %q", name, problems, c.problem)
		}
	}
}

func TestUnreadPathMayHaveAnySealedVariable(t *testing.T) {
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: "a:1",
  env: [{name: A, valueFrom: {secretKeyRef: {name: mail, key: SMTP}}}]}]}}`
	for name, c := range map[string]struct {
		text, entry, store string
		fails              bool
	}{
		"required":    {text: "services: {a: {image: 'a:1', environment: {A: '${SMTP:?}'}}}"},
		"strict":      {text: "services: {a: {image: 'a:1', command: [a, '${SMTP}']}}", entry: "strictVariables: true"},
		"env file":    {text: "services: {a: {image: 'a:1', env_file: a.env}}"},
		"config":      {text: "{services: {a: {image: 'a:1', configs: [c]}}, configs: {c: {environment: SMTP}}}"},
		"secret":      {text: "{services: {a: {image: 'a:1', secrets: [c]}}, secrets: {c: {environment: SMTP}}}"},
		"Kubernetes":  {text: pod, entry: "format: kubernetes", store: "envFile: mail"},
		"clear field": {text: "services: {a: {image: 'a:${SMTP:?}'}}", fails: true},
		"other names": {text: "services: {a: {image: 'a:1', environment: {A: '${SMTP:?}'}}}", store: "vars: {B: b}", fails: true},
		"other file":  {text: "services: {a: {image: 'a:1', environment: {A: '${SMTP:?}'}}}", store: "envFile: b.env", fails: true},
	} {
		b := renderFor(t, "", repo.Files{
			"shop/compose.yaml": c.text, "shop/a.env": "A=${SMTP:?}\n",
			"gitops.yaml": "{discover: false, stacks: [{name: shop, path: shop, " +
				"secretStores: [{store: s, path: p, " + c.store + "}], " + c.entry + "}]}",
		})
		isAssumed := strings.Contains(fmt.Sprint(b.Problems), "assumed to have SMTP")
		if manifest.HasErrors(b.Problems) != c.fails || isAssumed == c.fails {
			t.Errorf("%s: %v", name, b.Problems)
		}
	}
}

func TestSignatureOfAMerge(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
	verify := git.Verify{Mode: git.VerifySSH, AllowedSigners: "forge@example.org " + key}
	for _, c := range []struct {
		signing forge.MergeSigning
		rule    string
	}{
		{forge.MergeSigning{}, catalog.SourceUnsigned},
		{forge.MergeSigning{Keys: []string{"0123456789ABCDEF"}, AlwaysSigns: true}, catalog.SourceUnsigned},
		{forge.MergeSigning{Keys: []string{key}}, api.RuleMergeUnchecked},
		{forge.MergeSigning{IsKeyUnknown: true}, api.RuleMergeUnchecked},
		{forge.MergeSigning{Keys: []string{key}, AlwaysSigns: true}, ""},
		{forge.MergeSigning{IsFastForward: true}, ""},
	} {
		if got := append(mergeProblems(c.signing, verify), manifest.Problem{})[0]; got.Rule != c.rule {
			t.Errorf("%+v: got %v, want %q", c.signing, got, c.rule)
		}
	}
}

func TestDecryptedFileFailsItsStack(t *testing.T) {
	values := &manifest.Values{
		Encrypted: map[string][]string{"api": {"api/a.env"}},
		Deployed:  func() []manifest.DeployedStack { return []manifest.DeployedStack{{Name: "api", Dir: "api"}} },
	}
	for _, c := range []struct {
		stack, file string
		fails       bool
	}{{"api", "api/a.env", true}, {"pay", "api/a.env", true}, {"api", "apps/api/a.env", true}, {"api", "api/b.env", false}} {
		dir, name := path.Split(c.file)
		root := writeWorkTree(t, repo.Files{
			"gitops.yaml": "stacks: [{name: " + c.stack + ", path: " + dir + "}]", c.file: "A=1",
			dir + "compose.yaml": "services: {a: {image: 'a:1', env_file: " + name + "}}",
		})
		b, err := render.Load(t.Context(), render.Options{Readers: formats.Readers, Root: root, Values: values})
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(fmt.Sprint(b.Problems), "sops-decrypted") != c.fails || (len(b.Stacks) == 0) != c.fails {
			t.Errorf("%+v: %v", c, b.Problems)
		}
	}
}
