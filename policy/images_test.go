package policy

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestNodeRulesRejectBadInput(t *testing.T) {
	for _, c := range [][3]string{
		{ImagesFile, "signatures:\n- images: [nginx]\n  unsigned: allow", `:2: invalid image "nginx"`},
		{ImagesFile, "signatures:\n- images: [ghcr.io/a/b:1]\n  unsigned: allow", ":2: invalid image"},
		{ImagesFile, "signatures:\n- images: []\n  unsigned: allow", ":2: the list is empty"},
		{ImagesFile, "signatures:\n- stacks: [a]", ":2: a rule needs either"},
		{ImagesFile, "signatures:\n- signers: [{key: ../a.pub}]", "is not a PEM public key"},
		{ImagesFile, "signatures:\n- signers: [{issuer: a}]", ":2: a signer needs either"},
		{ImagesFile, "signatures:\n- signers: [{issuer: a, identity: b, transparencyLog: false}]", "needs the transparency log"},
		{ImagesFile, "scan: {block: high}", ":1: scan has no scanner"},
		{ImagesFile, "scan: {scanner: grype, interval: 1s}", "invalid interval"},
		{ImagesFile, "scan: {scanner: grype, exemptions: [{id: a, reason: b, until: never}]}", "and a date"},
		{"images.yml", "", "rename it"},
		{RuntimeFile, "services:\n  web: {action: learn}", ":2: invalid service"},
		{RuntimeFile, "services:\n  a/b: {action: stop}", ":2: a/b has no programs"},
		{RuntimeFile, "services:\n  a/b: {programs: ['/bin/[']}", ":2: invalid program"},
	} {
		_, err := LoadSource(fstest.MapFS{c[0]: {Data: []byte(c[1])}})
		if err == nil || !strings.HasPrefix(err.Error(), c[0]) || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: got %v, want %s", c[1], err, c[2])
		}
	}
}

func TestNodeRulesMatch(t *testing.T) {
	rules := NodeRules{Signatures: []SignatureRule{{Images: []string{"ghcr.io/acme/*", "ghcr.io/b/c"}, Stacks: []string{"shop"}}}}
	for name, want := range map[string]bool{"ghcr.io/acme/a/b": true, "ghcr.io/acmes/a": false, "ghcr.io/b/c": true, "ghcr.io/b/cd": false} {
		_, inShop := rules.SignatureRuleFor("shop", name)
		if _, inBlog := rules.SignatureRuleFor("blog", name); inShop != want || inBlog {
			t.Errorf("%s: matches in shop %v, in blog %v", name, inShop, inBlog)
		}
	}
	rule := ProgramRule{Programs: []string{"/app/*", "/app/*/*"}}
	for program, want := range map[string]bool{"/app/a": true, "/app//a": true, "/app/../sh": false, "./a": false} {
		if rule.Allows(program) != want {
			t.Errorf("%s: want allowed %v", program, want)
		}
	}
}
