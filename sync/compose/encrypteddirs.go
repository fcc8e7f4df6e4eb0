package compose

import (
	"errors"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file mounts the plain text of the SOPS files in a mounted directory over their ciphertext.

// decryption is the result for one file.
type decryption struct {
	plain  []byte // nil in a local check
	digest string // of the ciphertext
	err    error
}

// decryptDirectory decrypts the SOPS files of a mounted directory, and warns about the first that stays encrypted.
func (s fileSupplier) decryptDirectory(k *manifest.Container, m manifest.Mount) {
	if s.plan.Entry.KeepEncrypted {
		return
	}
	dir, _ := s.Tree.Resolve(path.Join(s.plan.Dir, m.Source))
	pos, hasWarned := s.positionOfMount(k, m), false
	for _, file := range sortedKeys(s.Tree.Encrypted) {
		target := targetOf(m, dir, file)
		if !manifest.IsWithin(file, dir) || isCovered(k, m, target) {
			continue
		}
		switch why := s.whyEncrypted(m, dir, file); {
		case why == "":
			s.sealer.AddFile(k, manifest.SecretUse{Target: target}, s.plaintext[file].plain, pos)
			if s.Needs != nil {
				s.Needs.Inputs.Decrypted[k.Name] = append(s.Needs.Inputs.Decrypted[k.Name], target)
			}
		case !hasWarned:
			hasWarned = true
			s.Add(manifest.Warn, stackvalues.RuleSOPS, pos, k.Name,
				"%s stays encrypted in the mount at %s%s, or set keepEncrypted in gitops.yaml", file, m.Target, why)
		}
	}
}

// whyEncrypted returns the cause and the fix if a file of a mount stays encrypted, and records what the stack then
// lacks. Otherwise it decrypts the file.
func (s fileSupplier) whyEncrypted(m manifest.Mount, dir, file string) string {
	showsStack := manifest.IsWithin(s.plan.Dir, dir) // a web server would publish all of its secrets
	if m.Seed || showsStack || s.EnvFiles[file] || s.isSecretFile(file) {
		return "; mount the file itself to decrypt it"
	}
	got, isKnown := s.plaintext[file]
	if !isKnown {
		var data []byte
		if data, got.err = s.Tree.Read(file); got.err == nil {
			got.digest = checkout.Digest(data)
			got.plain, got.err = s.TryDecrypt(file, data)
		}
		s.plaintext[file] = got
	}
	deployed, name := s.deployed().Ciphertext, s.fromStack(file)
	isKept := slices.Contains(deployed, got.digest) || slices.Contains(deployed, m.Digest)
	if isKept {
		s.Lack(manifest.InputPlaintext, got.digest)
	}
	isLockedInCluster := s.SkipDecryption && slices.Contains(deployed, name)
	switch {
	case errors.Is(got.err, stackvalues.ErrNotSOPS):
		return "; it is not a complete SOPS file: correct it"
	case got.err != nil:
		s.Lack(manifest.InputSOPSKey, name)
		return ", because it cannot be decrypted: " + got.err.Error()
	case isLockedInCluster:
		s.Lack(manifest.InputSOPSKey, name)
		return ", if the cluster still cannot decrypt it; see `gitopsctl status`"
	case isKept:
		return ", as an earlier version deployed it; change the file to have it decrypted"
	}
	return ""
}

func (s fileSupplier) isSecretFile(file string) bool {
	for _, secret := range s.project.Secrets {
		name, isInside := s.Tree.Rel(secret.File)
		if secret.File == "" || !isInside {
			continue
		}
		if resolved, _ := s.Tree.Resolve(name); resolved == file {
			return true
		}
	}
	return false
}
