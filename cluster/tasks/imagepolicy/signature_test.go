package imagepolicy

import (
	"context"
	"os"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

func TestBuiltImageIsUnsigned(t *testing.T) {
	rules := policy.NodeRules{Signatures: []policy.SignatureRule{{Signers: []policy.Signer{{Key: "key"}}}}}
	refusal := new(gate).CheckSignature(t.Context(), rules, taskrun.GatedImage{Ref: "ghcr.io/acme/a:1", IsBuilt: true})
	if refusal == nil || refusal.ID != catalog.ImageUnsigned {
		t.Errorf("got %+v", refusal)
	}
}

func TestCosignMustNameTheDigest(t *testing.T) {
	const signed = `[{"critical": {"type": "cosign container image signature", "image": {"docker-manifest-digest": "sha256:a"}}}]`
	if err := interpretCosign([]byte(signed), nil, "app@sha256:a"); err != nil {
		t.Error(err)
	}
	for _, out := range []string{"", "[]", "null", signed} {
		if interpretCosign([]byte(out), nil, "app@sha256:b") == nil {
			t.Errorf("%q passes", out)
		}
	}
}

type openRegistry struct{ Runtime }

func (openRegistry) RegistryAccess(context.Context, string) (_, _, _ string, _ bool, _ error) { return }

func (openRegistry) ImageLogin(context.Context, string) (_, _ string, _ error) { return }

func TestCosignVariants(t *testing.T) {
	const claim = `{"critical": {"type": "cosign container image signature", "image": {"docker-manifest-digest": "sha256:a"}}}`
	for name, script := range map[string]string{
		"many signatures": `printf '['; for i in $(seq 2000); do printf '%s,' "$CLAIM"; done; echo "$CLAIM]"`,
		"without the flag": `case "$*" in *--new-bundle*) echo 'Error: unknown flag: --new-bundle-format' >&2; exit 1; esac
			echo "[$CLAIM]"`,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(dir+"/cosign", []byte("#!/bin/sh\n"+script), 0o700); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			t.Setenv("CLAIM", claim)
			g := &gate{cfg: Config{Runtime: openRegistry{}, RunDir: dir}, cosigns: make(chan struct{}, 1)}
			if err := g.verify(t.Context(), "registry.test", "app@sha256:a", policy.Signer{Key: "key"}); err != nil {
				t.Error(err)
			}
		})
	}
}
