package policy_test

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/policy"
)

func engineOfFile(t *testing.T, name, text string) *policy.Engine {
	t.Helper()
	files := fstest.MapFS{}
	if text != "" {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	src, err := policy.LoadSource(files)
	if err != nil {
		t.Fatal(err)
	}
	engine, err := policy.New(t.Context(), policy.Options{Source: src})
	if err != nil {
		t.Fatal(err)
	}
	return engine
}

const denyAll = "# METADATA\n# title: None\npackage custom.none\n\ndeny contains \"no\" if input.stack.name == \"shop\"\n"

func exemptShop(keys string) string {
	return "exemptions: [{rule: baseline/host-paths, stack: shop, reason: r, " + keys + "}]"
}

func TestLiftedBy(t *testing.T) {
	t.Parallel()
	const settings, exemptions = policy.SettingsFile, policy.ExemptionsFile
	const scan = "scan: {scanner: grype, block: high"
	for _, c := range []struct{ file, stricter, looser, want string }{
		{settings, "", "stacks: {shop: {level: warn}}", "Lowers the baseline rules from enforce to warn for stack shop"},
		{settings, "", "stacks: {shop: {dockerAPI: control}}", "Raises dockerAPI to control for stack shop"},
		{settings, "{level: warn, dockerAPI: read}", "level: warn", "Raises dockerAPI to the host's socket"},
		{settings, "registries: [ghcr.io]", "registries: [ghcr.io, quay.io]", "May allow more under registries"},
		{settings, "hostPaths: []", "", "May allow more under hostPaths"},
		{settings, "sources: {a: {quota: {tasks: 1}}}", "sources: {a: {quota: {tasks: 2}}}",
			"Lifts the limits of source a on quota.tasks (from 1 to 2)"},
		{settings, "sources: {a: {}}", "sources: {a: {secrets: [key]}}", "Lifts the limits of source a on secrets"},
		{settings, `sources: {"*": {ports: []}}`, `sources: {"*": {ports: []}, b: {}}`, "Lifts the limits of source b on ports"},
		{exemptions, "", exemptShop("until: never"), "Exempts shop from baseline/host-paths permanently"},
		{exemptions, exemptShop("until: 2030-01-01"), exemptShop("until: 2030-02-01"),
			"Exempts shop from baseline/host-paths until 2030-02-01"},
		{exemptions, exemptShop("until: never, service: web, path: /srv/a"), exemptShop("until: never, path: /srv"),
			"Exempts shop from baseline/host-paths for /srv permanently"},
		{"none.rego", denyAll, "", "Removes custom/none"},
		{policy.ImagesFile, scan + "}", "scan: {scanner: grype, block: critical}", "May allow more under scan"},
		{policy.ImagesFile, scan + "}", scan + ", exemptions: [{id: CVE-1, reason: r, until: 2030-01-01}]}",
			"Exempts all stacks from CVE-1 until 2030-01-01"},
		{policy.ImagesFile, "signatures: [{signers: [{issuer: a, identity: b}]}]", "", "May allow more under signatures"},
		{policy.RuntimeFile, "services: {a/b: {action: stop, programs: [/a]}}", "services: {a/b: {programs: [/a]}}",
			"May allow more under services"},
	} {
		stricter, looser := engineOfFile(t, c.file, c.stricter), engineOfFile(t, c.file, c.looser)
		if got := strings.Join(stricter.LiftedBy(looser, nil), "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.looser, got, c.want)
		}
		if got := looser.LiftedBy(stricter, nil); len(got) > 0 || len(looser.ChangesTo(stricter)) == 0 {
			t.Errorf("%s must be a change that lifts nothing: %q", c.stricter, got)
		}
	}
	got := engineOfFile(t, "none.rego", denyAll).LiftedBy(engineOfFile(t, "none.rego", strings.Replace(denyAll, "shop", "x", 1)), nil)
	if len(got) != 1 || !strings.Contains(got[0], "custom.none") {
		t.Errorf("a changed rule: got %q", got)
	}
}

func TestCommentsAndOrderChangeNoPolicy(t *testing.T) {
	t.Parallel()
	const a, b = "- {rule: baseline/privileged, stack: a, reason: r, until: never}\n", "- {rule: baseline/privileged, stack: b, reason: r, until: never}\n"
	for file, texts := range map[string][2]string{
		policy.SettingsFile:   {"registries: [a.io, b.io]\nlevel: warn", "# note\nlevel: warn\nregistries: [b.io, a.io]"},
		policy.ExemptionsFile: {"exemptions:\n" + a + b, "# note\nexemptions:\n" + b + a},
		"none.rego":           {denyAll, strings.Replace(denyAll, "\ndeny contains", "\n# note\ndeny  contains", 1)},
	} {
		before, after := engineOfFile(t, file, texts[0]), engineOfFile(t, file, texts[1])
		if changes, lifted := before.ChangesTo(after), before.LiftedBy(after, nil); len(changes)+len(lifted) > 0 {
			t.Errorf("%s: got %v and %q", file, changes, lifted)
		}
	}
}

func TestExemptionFromARuleThatWasOffLiftsNothing(t *testing.T) {
	t.Parallel()
	before := engineOfFile(t, "", "")
	for rule, want := range map[string]int{"restricted/non-root": 0, "custom/none": 0, "baseline/privileged": 1} {
		src, err := policy.LoadSource(fstest.MapFS{
			"none.rego":           {Data: []byte(denyAll)},
			policy.SettingsFile:   {Data: []byte("sets: {restricted: enforce}")},
			policy.ExemptionsFile: {Data: []byte("exemptions: [{rule: " + rule + ", stack: shop, reason: r, until: never}]")},
		})
		if err != nil {
			t.Fatal(err)
		}
		after, err := before.With(t.Context(), src)
		if err != nil {
			t.Fatal(err)
		}
		if got := before.LiftedBy(after, nil); len(got) != want {
			t.Errorf("%s: got %q", rule, got)
		}
	}
}
