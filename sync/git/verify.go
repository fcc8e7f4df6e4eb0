package git

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ProtonMail/go-crypto/openpgp"
	pgperrors "github.com/ProtonMail/go-crypto/openpgp/errors"
	"github.com/go-git/go-git/v5/plumbing"
	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

// sshNamespace is the namespace of Git's SSH signatures. A signature for another namespace is rejected.
const sshNamespace = "git"

// signed is a commit or an annotated tag with its signatures.
type signed struct {
	what       string // "commit 2f6c…", "tag v1.2"
	signatures []string
	payload    []byte
	when       time.Time
}

// verifyTip checks that the tip is signed as spec requires, and returns the signer.
func verifyTip(objects *objectStore, spec Spec, tip Tip, c *commit) (signer string, err error) {
	mode := spec.Verify.Mode
	if mode == "" || mode == VerifyNone {
		return "", nil
	}
	check, err := spec.Verify.verifier()
	if err != nil {
		return "", err
	}
	onCommit := signed{what: "commit " + tip.Commit, signatures: c.signatures, payload: c.payload, when: c.when}
	if tip.Object == tip.Commit || spec.Tag == "" {
		return verifySigned(onCommit, mode, check)
	}
	t, err := readTag(objects, plumbing.NewHash(tip.Object))
	if err != nil {
		return "", err
	}
	if len(t.signatures) == 0 {
		return verifySigned(onCommit, mode, check)
	}
	// The signature covers the name in the tag object, not the ref. Without this check, the tag object of an old
	// release could be pushed under the name of a new one.
	short := strings.TrimPrefix(spec.Tag, "refs/tags/")
	if t.name != short {
		return "", fail(BadSignature, fmt.Sprintf("the tag %s contains a signed tag object whose name is %q",
			printable(short, 100), printable(t.name, 100)),
			"sign a tag of this name, or find out who moved it")
	}
	if t.targetType != plumbing.CommitObject || t.target.String() != tip.Commit {
		return "", fail(BadSignature, "the signed tag "+printable(short,
			100)+" does not point directly to this commit", "sign a tag that points to the commit")
	}
	onTag := signed{what: "tag " + printable(short, 100), signatures: t.signatures, payload: t.payload, when: t.when}
	who, err := verifySigned(onTag, mode, check)
	if err != nil && len(c.signatures) > 0 {
		if who, commitErr := verifySigned(onCommit, mode, check); commitErr == nil {
			return who, nil
		}
	}
	return who, err
}

// TrustsKey reports whether a key is among the signers. It is an SSH public key, an armored GPG key or a GPG key ID.
func (v Verify) TrustsKey(key string) bool {
	if v.Mode == VerifySSH {
		allowed, _ := parseAllowedSigners(v.AllowedSigners) // an invalid list trusts nothing
		public, _, _, _, err := ssh.ParseAuthorizedKey([]byte(key))
		return err == nil && slices.ContainsFunc(allowed, func(a allowedSigner) bool {
			return bytes.Equal(a.key.Marshal(), public.Marshal()) && a.refuses(time.Now()) == ""
		})
	}
	if own, err := readKeyring(key); err == nil {
		key = own[0].PrimaryKey.KeyIdString()
	}
	ring, _ := readKeyring(v.Keyring)
	return slices.ContainsFunc(ring, func(e *openpgp.Entity) bool { return e.PrimaryKey.KeyIdString() == key })
}

// verifier verifies one armored signature of a payload.
type verifier func(s signed, armored string) (signer string, err error)

func (v Verify) verifier() (verifier, error) {
	if v.Mode == VerifySSH {
		allowed, err := parseAllowedSigners(v.AllowedSigners)
		if err != nil {
			return nil, err
		}
		return func(s signed, armored string) (string, error) { return checkSSH(s, armored, allowed) }, nil
	}
	ring, err := readKeyring(v.Keyring)
	if err != nil {
		return nil, err
	}
	return func(s signed, armored string) (string, error) { return checkGPG(s, armored, ring) }, nil
}

func verifySigned(s signed, mode Mode, check verifier) (string, error) {
	switch len(s.signatures) {
	case 0:
		return "", fail(Unsigned, s.what+" is not signed, and this source requires a signature ("+string(mode)+")",
			"review it, and push a signed commit on top (git commit --allow-empty -S); if a forge created it, "+
				"merge by fast-forward from now on, or give the forge a signing key")
	case 1:
	default:
		return "", fail(BadSignature, s.what+" has more than one signature", "sign it again with one key")
	}
	armored := s.signatures[0]
	isSSH := strings.HasPrefix(armored, "-----BEGIN SSH SIGNATURE-----")
	isPGP := strings.HasPrefix(armored, "-----BEGIN PGP SIGNATURE-----")
	switch {
	case mode == VerifySSH && isSSH, mode == VerifyGPG && isPGP:
	case isSSH:
		return "", fail(UnknownSigner, s.what+" has an SSH signature, and this source requires GPG",
			"sign it with GPG, or use --verify ssh")
	case isPGP:
		return "", fail(UnknownSigner, s.what+" has a GPG signature, and this source requires SSH",
			"sign it with an SSH key (git config gpg.format ssh), or use --verify gpg")
	default:
		return "", fail(BadSignature, s.what+" has a signature of an unsupported type", "sign it with SSH or GPG")
	}
	return check(s, armored)
}

func checkSSH(s signed, armored string, allowed []allowedSigner) (string, error) {
	sig, err := sshsig.Unarmor([]byte(strings.TrimSpace(armored) + "\n"))
	if err != nil {
		return "", fail(BadSignature, s.what+" has an SSH signature that cannot be read: "+printable(err.Error(), 100),
			"sign it again")
	}
	shown := sig.PublicKey.Type() + " " + ssh.FingerprintSHA256(sig.PublicKey)
	if format := sig.Signature.Format; format == ssh.KeyAlgoRSA || format == "ssh-dss" {
		return "", fail(BadSignature, s.what+" is signed with "+format+", which uses the insecure SHA-1",
			"sign it with rsa-sha2 or, better, an Ed25519 key")
	}
	if err := sshsig.Verify(bytes.NewReader(s.payload), sig, sig.PublicKey, sig.HashAlgorithm, sshNamespace); err != nil {
		if errors.Is(err, sshsig.ErrNamespaceMismatch) {
			return "", fail(BadSignature,
				fmt.Sprintf("%s has a signature that was made for %q, not for git", s.what, printable(sig.Namespace, 40)),
				"sign it with git commit -S")
		}
		return "", fail(BadSignature, s.what+" has a signature of "+shown+" that does not match its content",
			"it was modified after signing; find out who pushed it")
	}
	refusal := ""
	want := sig.PublicKey.Marshal()
	for _, a := range allowed {
		if !bytes.Equal(a.key.Marshal(), want) {
			continue
		}
		why := a.refuses(s.when)
		if why == "" {
			return a.name(), nil
		}
		refusal = a.name() + " " + why
	}
	if refusal != "" {
		return "", fail(UnknownSigner, s.what+" is dated "+s.when.Format(time.RFC3339)+" and the key of "+refusal,
			"sign it with a key that is valid, or change the line in allowed signers")
	}
	return "", fail(UnknownSigner, s.what+" is signed by "+shown+", which is not among the allowed signers",
		"add the key to allowed signers, if its owner may deploy")
}

func readKeyring(text string) (openpgp.EntityList, error) {
	if strings.TrimSpace(text) == "" {
		return nil, fail(InvalidSource, "verify is gpg, but no keyring is set",
			"pass the output of gpg --export --armor with --signers-file")
	}
	var ring openpgp.EntityList
	// Users concatenate exports, but the armor reader takes one block at a time.
	const begin = "-----BEGIN PGP PUBLIC KEY BLOCK-----"
	blocks := strings.Split(text, begin)
	for _, block := range blocks[1:] {
		list, err := openpgp.ReadArmoredKeyRing(strings.NewReader(begin + block))
		if err != nil {
			return nil, fail(InvalidSource, "cannot read the keyring: "+printable(err.Error(), 200),
				"use the output of gpg --export --armor; import a revocation certificate into gpg first")
		}
		ring = append(ring, list...)
	}
	if len(ring) == 0 {
		return nil, fail(InvalidSource, "the keyring contains no public key",
			"pass the output of gpg --export --armor with --signers-file")
	}
	return mergeKeys(ring), nil
}

func checkGPG(s signed, armored string, ring openpgp.EntityList) (string, error) {
	entity, err := openpgp.CheckArmoredDetachedSignature(ring, bytes.NewReader(s.payload), strings.NewReader(armored), nil)
	switch {
	case err == nil:
		return pgpName(entity), nil
	case errors.Is(err, pgperrors.ErrUnknownIssuer):
		return "", fail(UnknownSigner, s.what+" is signed by a GPG key that is not in the keyring",
			"add the key to the keyring, if its owner may deploy")
	case errors.Is(err, pgperrors.ErrKeyExpired):
		return "", fail(UnknownSigner, s.what+" is signed by "+pgpName(entity)+", whose key has expired",
			"sign it with a valid key, or put the renewed key in the keyring")
	case errors.Is(err, pgperrors.ErrKeyRevoked):
		return "", fail(UnknownSigner, s.what+" is signed by "+pgpName(entity)+", whose key is revoked",
			"sign it with a valid key")
	case errors.Is(err, pgperrors.ErrSignatureExpired):
		return "", fail(BadSignature, s.what+" has a signature that has expired", "sign it again")
	}
	return "", fail(BadSignature, s.what+" has a GPG signature that does not match its content: "+
		printable(err.Error(), 100), "it was modified after signing; find out who pushed it")
}

func pgpName(e *openpgp.Entity) string {
	if e == nil {
		return "a key of the keyring"
	}
	name := "unnamed key"
	if id := e.PrimaryIdentity(); id != nil {
		name = printable(id.Name, 100)
	}
	return name + " (" + strings.ToUpper(hex.EncodeToString(e.PrimaryKey.Fingerprint)) + ")"
}
