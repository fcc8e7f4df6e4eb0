package imagepolicy

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/policy"
)

func TestBuiltImageIsUnsigned(t *testing.T) {
	rules := policy.NodeRules{Signatures: []policy.SignatureRule{{Signers: []policy.Signer{{Key: "key"}}}}}
	refusal := new(gate).checkSignature(t.Context(), rules, worker.GatedImage{Ref: "ghcr.io/acme/a:1", IsBuilt: true})
	if refusal == nil || refusal.ID != ReasonUnsigned {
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
