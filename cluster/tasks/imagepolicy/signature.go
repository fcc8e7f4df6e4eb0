package imagepolicy

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	cosignTimeout = time.Minute
	// maxCosignOutput holds thousands of signatures. A keyless one takes about 6 KB.
	maxCosignOutput = 32 << 20
	// verifiedRetention is how long a node remembers a verified digest that it does not start again.
	verifiedRetention = 90 * 24 * time.Hour
	// emptyTrustedRoot keeps cosign from fetching Sigstore's root, which a key without a log does not need.
	emptyTrustedRoot = `{"mediaType":"application/vnd.dev.sigstore.trustedroot+json;version=0.1"}`
)

// errUnsigned means that cosign read the signatures and none is from the signer.
var errUnsigned = errors.New("no signature")

// CheckSignature serves [worker.Worker.CheckSignature].
func (g *gate) CheckSignature(ctx context.Context, rules policy.NodeRules, image taskrun.GatedImage) *taskrun.Refusal {
	name, err := reference.ParseNormalizedNamed(image.Ref)
	if err != nil {
		return refuse(catalog.ImageUnverified, image, "could not be verified: %v", err)
	}
	rule, found := rules.SignatureRuleFor(image.Stack, name.Name())
	switch {
	case image.Ref == manifest.ScratchImage && !rule.Unsigned:
		return refuse(catalog.ImageUnsigned, image, "stands for a program without an image, which has no signature; "+
			"set `unsigned: allow` for %s in images.yaml", name.Name())
	case !found:
		return refuse(catalog.ImageUnsigned, image, "matches no signature rule; add one for %s to images.yaml", name.Name())
	case rule.Unsigned:
		return nil
	case image.IsBuilt:
		return refuse(catalog.ImageUnsigned, image, "was built in the cluster and has no signature; "+
			"sign it in CI, or set `unsigned: allow` for stack %s in images.yaml", image.Stack)
	}
	ref := name.Name() + "@" + image.Digest
	mark := func(s policy.Signer) string {
		return filepath.Join(g.cfg.Dir, "verified", manifest.Hash([]any{ref, s}))
	}
	isVerified := func(s policy.Signer) bool { return os.Chtimes(mark(s), time.Now(), time.Now()) == nil }
	for _, s := range rule.Signers {
		if isVerified(s) {
			return nil
		}
	}
	var failure error
	for _, s := range rule.Signers {
		_, err, _ := g.verifies.Do(mark(s), func() (any, error) {
			if isVerified(s) {
				return nil, nil
			}
			err := g.verify(ctx, reference.Domain(name), ref, s)
			if err == nil {
				g.remember(mark(s))
			}
			return nil, err
		})
		if err == nil {
			return nil
		} else if !errors.Is(err, errUnsigned) {
			failure = err
		}
	}
	if failure != nil {
		return refuse(catalog.ImageUnverified, image, "could not be verified: %v", failure)
	}
	return refuse(catalog.ImageUnsigned, image, "has no signature from a signer in images.yaml; sign it with `cosign sign`")
}

// remember stores a success on disk, so that the digest starts while its registry is down, and drops unused ones.
func (g *gate) remember(mark string) {
	dir := filepath.Dir(mark)
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.WriteFile(mark, nil, 0o600)
	}
	if err != nil {
		g.Logger.Warn("failed to remember a verified image", "err", err)
	}
	entries, _ := os.ReadDir(dir) // cleaning up is optional
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > verifiedRetention {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// verify runs cosign for one signer. ref has a digest.
func (g *gate) verify(ctx context.Context, registry, ref string, s policy.Signer) error {
	select {
	case g.cosigns <- struct{}{}:
		defer func() { <-g.cosigns }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, cosignTimeout)
	defer cancel()
	dir, err := os.MkdirTemp(g.cfg.RunDir, "cosign")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	args, env, err := g.prepareCosign(ctx, dir, registry, ref, s)
	if err != nil {
		return err
	}
	// cosign reads the signature tag only if the image has no bundle at all, not even an attestation.
	for _, format := range []string{"--new-bundle-format=true", "--new-bundle-format=false"} {
		err = runCosign(ctx, dir, env, append(args, format), ref)
		if err != nil && strings.Contains(err.Error(), "unknown flag: --new-bundle-format") { // deprecated since 3.1
			return runCosign(ctx, dir, env, args, ref)
		}
		if !errors.Is(err, errUnsigned) {
			break
		}
	}
	return err
}

func runCosign(ctx context.Context, dir string, env, args []string, ref string) error {
	out := tail{limit: maxCosignOutput}
	err := runProgram(ctx, dir, env, &out, "cosign", append(slices.Clip(args), ref)...)
	if err == nil && len(out.data) == maxCosignOutput {
		return fmt.Errorf("cosign printed more than %s; delete some of the image's signatures", manifest.Bytes(maxCosignOutput))
	}
	return interpretCosign(out.data, err, ref)
}

// prepareCosign writes the files that cosign needs to dir, and returns its arguments and variables.
func (g *gate) prepareCosign(
	ctx context.Context, dir, registry, ref string, s policy.Signer,
) (args, env []string, _ error) {
	_, _, certDir, plain, err := g.cfg.Runtime.RegistryAccess(ctx, registry)
	if err != nil {
		return nil, nil, err
	}
	user, password, err := g.cfg.Runtime.ImageLogin(ctx, ref)
	if err != nil {
		return nil, nil, err
	}
	auths := map[string]map[string]string{}
	if registry == "docker.io" {
		registry = "https://index.docker.io/v1/"
	}
	if user != "" {
		auths[registry] = map[string]string{"auth": base64.StdEncoding.EncodeToString([]byte(user + ":" + password))}
	} else if password != "" {
		auths[registry] = map[string]string{"identitytoken": password}
	}
	files := map[string]string{"config.json": string(manifest.Canonical(map[string]any{"auths": auths}))}
	args = []string{"verify", "--output=json", fmt.Sprint("--allow-http-registry=", plain)}
	env = []string{"DOCKER_CONFIG=" + dir, "TUF_ROOT=" + filepath.Join(g.cfg.Dir, "sigstore")}
	if certDir != "" { // linked, because the name of a registry with a port has the list's separator
		link := filepath.Join(dir, "certs")
		certDir, err = filepath.Abs(certDir)
		if err == nil {
			err = os.Symlink(certDir, link)
		}
		env = append(env, "SSL_CERT_DIR="+link+":"+cmp.Or(os.Getenv("SSL_CERT_DIR"), "/etc/ssl/certs"))
	}
	if s.Key != "" {
		files["key.pub"], args = s.Key, append(args, "--key=key.pub")
	} else {
		args = append(args, "--certificate-oidc-issuer="+s.Issuer, "--certificate-identity-regexp="+s.Identity)
	}
	if !s.TransparencyLog {
		s.TrustedRoot = cmp.Or(s.TrustedRoot, emptyTrustedRoot)
		args = append(args, "--insecure-ignore-tlog", "--insecure-ignore-sct")
	}
	if s.TrustedRoot != "" {
		files["root.json"], args = s.TrustedRoot, append(args, "--trusted-root=root.json")
	}
	for name, content := range files {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600)
		}
	}
	return args, env, err
}

// interpretCosign returns nil only if cosign lists a signature of the digest. Its exit code is not enough: it also
// succeeds for any attestation by the signer, such as a failed vulnerability scan.
func interpretCosign(stdout []byte, err error, ref string) error {
	if err != nil {
		for _, verdict := range []string{"no signatures found", "no matching signatures", "no matching attestations"} {
			if strings.HasPrefix(err.Error(), "cosign: "+verdict) {
				return errUnsigned
			}
		}
		return err
	}
	var claims []struct {
		Critical struct {
			Type  string
			Image map[string]string
		}
	}
	if json.Unmarshal(stdout, &claims) != nil {
		return errors.New("cosign printed no result that gitopsd understands; install cosign 3")
	}
	_, digest, _ := strings.Cut(ref, "@")
	for _, claim := range claims {
		c := claim.Critical
		isSignature := c.Type == "https://sigstore.dev/cosign/sign/v1" || c.Type == "cosign container image signature"
		if isSignature && c.Image["docker-manifest-digest"] == digest {
			return nil
		}
	}
	return errUnsigned
}
