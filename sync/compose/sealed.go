package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/compose/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps sealed values out of a rendering. Interpolation, validation and conversion see
// only placeholders, so no spec or message can contain a value. The last step moves the values into
// Stack.SecretValues.

const sealedRule = "variable-sealed"

// maxRevealed bounds the bytes that the placeholders of one container expand to.
const maxRevealed = 1 << 20

// sealedValues records the placeholders of one rendering.
type sealedValues struct {
	names  map[string]string     // variable name by placeholder
	values manifest.SealedValues // lacks the values that a client cannot know
}

// add registers a variable and returns its placeholder. An empty value is unknown.
func (v *sealedValues) add(origin, name, value string) string {
	if v.names == nil {
		v.names, v.values = map[string]string{}, manifest.SealedValues{}
	}
	placeholder := manifest.Placeholder(origin, name)
	if v.names[placeholder] = name; value != "" {
		v.values[placeholder] = value
	}
	return placeholder
}

// find returns the registered placeholders in a text.
func (v *sealedValues) find(text string) []string {
	return slices.DeleteFunc(manifest.Placeholders(text), func(p string) bool { return v.names[p] == "" })
}

// measure returns the total size of the values of placeholders, and whether all are known.
func (v *sealedValues) measure(placeholders []string) (size int, known bool) {
	known = true
	for _, p := range placeholders {
		size, known = size+len(v.values[p]), known && v.values[p] != ""
	}
	return size, known
}

// walkScalars calls f for each scalar with the keys that lead to it; "[]" is a list element. Extension
// fields are skipped, because their anchors are visited where they are used.
func walkScalars(n *yaml.Node, keys []string, f func(n *yaml.Node, keys []string)) {
	switch n = target(n); n.Kind {
	case yaml.ScalarNode:
		f(n, keys)
	case yaml.SequenceNode:
		for _, item := range items(n) {
			walkScalars(item, append(keys, "[]"), f)
		}
	default:
		for _, pair := range pairs(n) {
			key := pair[0].Value
			isExtension := strings.HasPrefix(key, "x-") && key != extensionKey
			if isField := len(keys) == 0 || len(keys) == 2; !isField || !isExtension {
				walkScalars(pair[1], append(keys, key), f)
			}
		}
	}
}

// isSealable reports whether only the container reads the field at keys.
func isSealable(keys []string) bool {
	if len(keys) < 3 {
		return false
	}
	switch keys[0] + "." + keys[2] {
	case "services.environment", "services.command", "services.entrypoint", "configs.content":
		return true
	case "services.post_start", "services.pre_stop":
		return len(keys) > 4 && (keys[4] == "command" || keys[4] == "environment")
	case "services.logging": // read by the container's node
		return keys[len(keys)-1] == "loki-url"
	case "services.healthcheck":
		return len(keys) > 3 && keys[3] == "test"
	}
	return false
}

// checkSealed reports whether a file uses sealed values only where they can stay sealed.
func (s *scanner) checkSealed(u *unit) bool {
	before := s.errors
	walkScalars(u.root, nil, func(n *yaml.Node, keys []string) {
		s.needs.addUses(u, n, keys)
		if text := u.text(n); strings.Contains(text, sops.Marker) && sops.HasCiphertext([]byte(text)) {
			s.errorf(sopsRule, u.pos(n), ciphertextMessage)
		}
		for _, placeholder := range s.sealed.find(u.text(n)) {
			switch field := strings.ReplaceAll(strings.Join(keys, "."), ".[]", ""); {
			case !isSealable(keys):
				s.refuseSealed(placeholder, field, u.pos(n))
			case len(keys) == 3 && keys[0] == "services":
				s.add(manifest.Notice, sealedRule, u.pos(n), keys[1], "sealed variable %s is not split into words "+
					"or unquoted in %s; if it holds several arguments, store it with --plain",
					s.sealed.names[placeholder], keys[2])
			}
		}
	})
	return s.errors == before
}

func (s *scanner) refuseSealed(placeholder, field string, pos manifest.Pos) {
	name := s.sealed.names[placeholder]
	s.errorf(sealedRule, pos, "variable %s is sealed, but %s is stored in clear text; if the value is not secret, "+
		"run `gitopsctl var set --stack %s --plain %s`", name, field, s.stack, name)
}

// seal turns the sealed values that a converted stack uses into secrets.
func (c *converter) seal() {
	c.revealSecrets()
	if len(c.sealed.names)+len(c.tree.encrypted) == 0 {
		return
	}
	for i := range c.out.Services {
		visible := c.out.Services[i]
		visible.Containers = nil
		for j := range c.out.Services[i].Containers {
			k := &c.out.Services[i].Containers[j]
			c.sealMounts(k)
			visible.Containers = append(visible.Containers, c.sealContainer(k))
			slices.SortStableFunc(k.Secrets, func(a, b manifest.SecretUse) int {
				return strings.Compare(a.Target, b.Target)
			})
		}
		c.checkVisible(&visible, visible.Name)
	}
	rest := *c.out
	rest.Services = nil
	c.checkVisible(&rest, "")
	slices.SortStableFunc(c.out.Secrets, func(a, b manifest.Secret) int { return strings.Compare(a.Name, b.Name) })
}

// checkVisible finds the placeholders that no ${...} put there, such as those of a label_file.
func (c *converter) checkVisible(v any, service string) {
	for _, placeholder := range sorted(c.sealed.find(string(manifest.Canonical(v)))) {
		c.refuseSealed(placeholder, "a field of "+cmp.Or(service, "the stack")+" that uses it", c.out.Origin(service))
	}
}

// sealContainer adds the secret with a container's values. It returns the container without the
// texts that may hold placeholders.
func (c *converter) sealContainer(k *manifest.Container) manifest.Container {
	var used []string
	pos := c.out.Origin(k.Name)
	rest := k.MapSealable(func(text string) string {
		if sops.HasCiphertext([]byte(text)) {
			c.errorf(sopsRule, pos, ciphertextMessage)
		}
		used = append(used, c.sealed.find(text)...)
		return ""
	})
	size, known := c.sealed.measure(used)
	if size > maxRevealed {
		c.errorf("limit", pos, "the sealed variables of %s expand to more than %s; use fewer references",
			k.Name, manifest.Bytes(maxRevealed))
	}
	if len(used) == 0 || size > maxRevealed {
		return rest
	}
	var data []byte
	if known {
		values := manifest.SealedValues{}
		for _, placeholder := range used {
			values[placeholder] = c.sealed.values[placeholder]
		}
		data = manifest.Canonical(values)
	}
	c.addSealed(k, k.Name, manifest.SecretUse{Target: manifest.ValuesTarget}, data, pos)
	return rest
}

// addSealed gives a container a derived secret. A nil value is unknown.
func (c *converter) addSealed(
	k *manifest.Container, key string, use manifest.SecretUse, value []byte, at manifest.Pos,
) {
	use.Secret = manifest.SealedPrefix + c.out.Name + "/" + key
	k.Secrets = append(k.Secrets, use)
	c.out.Secrets = append(c.out.Secrets, manifest.Secret{Name: use.Secret, Key: manifest.SealedPrefix + key})
	c.setSecretValue(use.Secret, value, at)
}

func (c *converter) setSecretValue(name string, value []byte, pos manifest.Pos) {
	switch {
	case value == nil:
		delete(c.out.SecretValues, name)
	case len(value) > manifest.MaxSecret:
		c.refuseSize(pos)
	case c.charge(weight{bytes: len(value)}, pos):
		c.out.SecretValues[name] = value
	}
}

func (s *scanner) refuseSize(pos manifest.Pos) {
	s.errorf("limit", pos, "the sealed values exceed the limit of %s for one file or container; split them",
		manifest.Bytes(manifest.MaxSecret))
}

// reveal substitutes the placeholders of a text. It returns nil if a value is unknown or too large.
func (s *scanner) reveal(text string, pos manifest.Pos) []byte {
	size, known := s.sealed.measure(s.sealed.find(text))
	if size > manifest.MaxSecret {
		s.refuseSize(pos)
		return nil
	}
	if !known || !s.charge(weight{bytes: size}, pos) {
		return nil
	}
	return []byte(s.sealed.values.Reveal(text))
}

// revealSecrets completes the Compose secrets that come from sealed variables or encrypted files.
func (c *converter) revealSecrets() {
	for _, secret := range c.out.Secrets {
		value, pos := c.out.SecretValues[secret.Name], c.out.Origin("secrets."+secret.Key)
		file, isFile := c.tree.rel(c.project.Secrets[secret.Key].File)
		switch isEncrypted := sops.HasCiphertext(value); {
		case isFile && isEncrypted && !c.plan.entry.KeepEncrypted:
			_, plain := c.openSOPS(file, value)
			c.setSecretValue(secret.Name, plain, pos)
		case isFile:
		case isEncrypted:
			c.errorf(sopsRule, pos, ciphertextMessage)
		case len(c.sealed.find(string(value))) > 0:
			c.setSecretValue(secret.Name, c.reveal(string(value), pos), pos)
		}
	}
}

// sealMounts replaces the mounted files that have sealed content with secrets.
func (c *converter) sealMounts(k *manifest.Container) {
	k.Mounts = slices.DeleteFunc(k.Mounts, func(m manifest.Mount) bool {
		if m.Kind != manifest.MountContent || c.stopped() {
			return false
		}
		pos := c.out.Origin(k.Name + ".mounts[" + m.Target + "]")
		value, isSealed := c.sealedContent(k.Name, m, pos)
		if isSealed {
			use := manifest.SecretUse{Target: m.Target, UID: m.UID, GID: m.GID, Mode: m.Mode}
			c.addSealed(k, k.Name+m.Target, use, value, pos)
		}
		return isSealed
	})
}

func (c *converter) sealedContent(service string, m manifest.Mount, pos manifest.Pos) (value []byte, isSealed bool) {
	blob := c.blobs[m.Digest]
	if text := string(blob.Data); !m.Dir && len(c.sealed.find(text)) > 0 {
		return c.reveal(text, pos), true
	}
	if c.plan.entry.KeepEncrypted {
		return nil, false
	}
	if m.Dir || m.Seed {
		source, _ := c.tree.resolve(path.Join(c.plan.dir, m.Source))
		for _, file := range slices.Sorted(maps.Keys(c.tree.encrypted)) {
			if isWithin(file, source) {
				c.add(manifest.Warn, sopsRule, pos, service, "%s stays encrypted in the mount at %s; "+
					"mount the file itself to decrypt it, or set keepEncrypted in %s", file, m.Target, settingsFile)
				break
			}
		}
		return nil, false
	}
	if file, _ := c.tree.resolve(blob.Path); !c.tree.encrypted[file] {
		return nil, false
	}
	data, err := c.tree.read(blob.Path)
	if err != nil {
		c.unreadable(blob.Path, fmt.Errorf("decrypt: %w", err), pos)
		return nil, true
	}
	_, value = c.openSOPS(blob.Path, data)
	return value, true
}
