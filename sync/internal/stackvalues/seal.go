package stackvalues

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxRevealed bounds the bytes that the placeholders of one container expand to.
const maxRevealed = 1 << 20

// Sealer moves the sealed values of a converted stack into its secrets.
type Sealer struct {
	*Resolver
	Out           *manifest.Stack //inplace:ok it is being built, and nothing else has it yet
	Blobs         map[string]manifest.BlobRef
	KeepEncrypted bool // mount SOPS files without decrypting them
	// SecretFile returns the repository file that a secret was read from, if any.
	SecretFile func(key string) (file string, ok bool)
}

// Seal turns the sealed values that a converted stack uses into secrets.
func (s *Sealer) Seal() {
	s.revealSecrets()
	if len(s.Sealed.names)+len(s.Tree.Encrypted) == 0 {
		return
	}
	for i := range s.Out.Services {
		visible := s.Out.Services[i]
		visible.Containers = nil
		for j := range s.Out.Services[i].Containers {
			k := &s.Out.Services[i].Containers[j]
			s.checkEnvTemplates(k)
			s.sealMounts(k)
			visible.Containers = append(visible.Containers, s.sealContainer(k))
		}
		s.checkVisible(&visible, visible.Name)
	}
	s.markLeased()
	rest := *s.Out
	rest.Services = nil
	s.checkVisible(&rest, "")
	s.SortSecrets()
}

// SortSecrets restores the order of the secrets, after some were added.
func (s *Sealer) SortSecrets() {
	for i := range s.Out.Services {
		for _, k := range s.Out.Services[i].StartOrder() {
			k.Secrets = slices.Clone(k.Secrets)
			slices.SortStableFunc(k.Secrets, func(a, b manifest.SecretUse) int { return strings.Compare(a.Target, b.Target) })
		}
	}
	slices.SortStableFunc(s.Out.Secrets, func(a, b manifest.Secret) int { return strings.Compare(a.Name, b.Name) })
}

// AddFile gives a container a file as a derived secret. A nil value is unknown.
func (s *Sealer) AddFile(k *manifest.Container, use manifest.SecretUse, value []byte, at manifest.Pos) {
	s.addSealed(k, k.Name+use.Target, use, value, at)
}

// markLeased leaves markers for leased values in the secrets of tasks, and only in those. If a reader had the real
// values, it leaves none, since a task must never get a part of one lease and a part of another.
func (s *Sealer) markLeased() {
	leased := s.Sealed.leased
	if len(leased) == 0 {
		return
	}
	isReadByCluster := s.Out.ClusterSecrets()
	for name, value := range s.Out.SecretValues {
		if name == manifest.RememberedName(s.Out.Name) {
			continue
		}
		isDisguised := s.Sealed.Disguise != ""
		if isDisguised { // lookup can return a real value
			value = leased.Conceal(s.Sealed.disguised().Conceal(value))
		}
		if isReadByCluster(name) || s.Sealed.disclosed && !isDisguised {
			value, _ = leased.Fill(value)
		}
		s.Out.SecretValues[name] = value
	}
}

// checkVisible finds the placeholders that no ${...} put there, such as those of a label_file.
func (s *Sealer) checkVisible(v any, service string) {
	found := s.Sealed.Find(string(manifest.Canonical(v)))
	slices.Sort(found)
	for _, placeholder := range slices.Compact(found) {
		s.RefuseSealed(placeholder, "a field of "+cmp.Or(service, "the stack")+" that uses it", s.Out.Origin(service))
	}
}

// sealContainer adds the secrets with a container's values. It returns the container without the texts that may hold
// placeholders. Live templates have their own secret, whose change replaces no task.
func (s *Sealer) sealContainer(k *manifest.Container) manifest.Container {
	fixed, live := *k, manifest.Container{}
	fixed.Templates = nil
	for _, t := range k.Templates {
		if t.IsLive() {
			live.Templates = append(live.Templates, t)
		} else {
			fixed.Templates = append(fixed.Templates, t)
		}
	}
	s.sealTexts(k, live, k.Name+manifest.TemplateValuesTarget, manifest.TemplateValuesTarget)
	return s.sealTexts(k, fixed, k.Name, manifest.ValuesTarget)
}

// sealTexts gives k a secret with the values that part of it uses.
func (s *Sealer) sealTexts(k *manifest.Container, part manifest.Container, key, target string) manifest.Container {
	var used []string
	pos := s.Out.Origin(k.Name)
	rest := part.MapSealable(func(text string) string {
		if sops.HasCiphertext([]byte(text)) {
			s.Errorf(RuleSOPS, pos, CiphertextMessage)
		}
		used = append(used, s.Sealed.Find(text)...)
		return ""
	})
	size, known := s.Sealed.measure(used)
	if size > maxRevealed {
		s.Errorf("limit", pos, "the sealed variables of %s expand to more than %s; use fewer references",
			k.Name, manifest.Bytes(maxRevealed))
	}
	if len(used) == 0 || size > maxRevealed {
		return rest
	}
	var data []byte
	if known {
		values := manifest.SealedValues{}
		for _, placeholder := range used {
			values[placeholder] = s.Sealed.values[placeholder]
		}
		data = manifest.Canonical(values)
	}
	s.addSealed(k, key, manifest.SecretUse{Target: target}, data, pos)
	return rest
}

// addSealed gives a container a derived secret. A nil value is unknown.
func (s *Sealer) addSealed(
	k *manifest.Container, key string, use manifest.SecretUse, value []byte, at manifest.Pos,
) {
	use.Secret = manifest.SealedPrefix + s.Out.Name + "/" + key
	k.Secrets = append(k.Secrets, use)
	s.Out.Secrets = append(s.Out.Secrets, manifest.Secret{Name: use.Secret, Key: manifest.SealedPrefix + key})
	s.setSecretValue(use.Secret, value, at)
}

func (s *Sealer) setSecretValue(name string, value []byte, pos manifest.Pos) {
	switch {
	case value == nil:
		delete(s.Out.SecretValues, name)
	case len(value) > manifest.MaxSecret:
		s.refuseSize(pos)
	case s.Charge(diag.Weight{Bytes: len(value)}, pos):
		s.Out.SecretValues[name] = value
	}
}

// revealSecrets completes the secrets that come from sealed variables or encrypted files.
func (s *Sealer) revealSecrets() {
	for i, secret := range s.Out.Secrets {
		value, pos := s.Out.SecretValues[secret.Name], s.Out.Origin("secrets."+secret.Key)
		file, isFile := s.SecretFile(secret.Key)
		switch isEncrypted := sops.HasCiphertext(value); {
		case isFile && isEncrypted && !s.KeepEncrypted && s.OmitEncrypted:
			s.Out.Secrets[i].External = true
			delete(s.Out.SecretValues, secret.Name)
		case isFile && isEncrypted && !s.KeepEncrypted:
			_, plain := s.openSOPS(file, value, true)
			s.setSecretValue(secret.Name, plain, pos)
		case isFile:
		case isEncrypted:
			s.Errorf(RuleSOPS, pos, CiphertextMessage)
		case len(s.Sealed.Find(string(value))) > 0:
			s.setSecretValue(secret.Name, s.reveal(string(value), pos), pos)
		}
	}
}

// sealMounts replaces the mounted files that have sealed content with secrets.
func (s *Sealer) sealMounts(k *manifest.Container) {
	k.Mounts = slices.DeleteFunc(slices.Clone(k.Mounts), func(m manifest.Mount) bool {
		if m.Kind != manifest.MountContent || s.Stopped() {
			return false
		}
		pos := s.Out.Origin(k.Name + ".mounts[" + m.Target + "]")
		value, isSealed := s.sealedContent(k.Name, m, pos)
		if isSealed {
			use := manifest.SecretUse{Target: m.Target, UID: m.UID, GID: m.GID, Mode: m.Mode}
			s.AddFile(k, use, value, pos)
		}
		return isSealed
	})
}

func (s *Sealer) sealedContent(service string, m manifest.Mount, pos manifest.Pos) (value []byte, isSealed bool) {
	blob := s.Blobs[m.Digest]
	if text := string(blob.Data); !m.Dir && len(s.Sealed.Find(text)) > 0 {
		return s.reveal(text, pos), true
	}
	if s.KeepEncrypted || m.Dir || m.Seed {
		return nil, false
	}
	if file, _ := s.Tree.Resolve(blob.Path); !s.Tree.Encrypted[file] {
		return nil, false
	}
	data, err := s.Tree.Read(blob.Path)
	if err != nil {
		s.Unreadable(blob.Path, fmt.Errorf("decrypt: %w", err), pos)
		return nil, true
	}
	if s.Needs != nil {
		s.Needs.Inputs.Decrypted[service] = append(s.Needs.Inputs.Decrypted[service], m.Target)
	}
	_, value = s.openSOPS(blob.Path, data, true)
	return value, true
}
