package compose

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// walkScalars calls f for each scalar with the keys that lead to it; "[]" is a list element. Extension
// fields are skipped, because their anchors are visited where they are used.
func walkScalars(n *yaml.Node, keys []string, f func(n *yaml.Node, keys []string)) {
	switch n = yamlfile.Deref(n); n.Kind {
	case yaml.ScalarNode:
		f(n, keys)
	case yaml.SequenceNode:
		for _, item := range yamlfile.Items(n) {
			walkScalars(item, append(keys, "[]"), f)
		}
	default:
		for _, pair := range yamlfile.Pairs(n) {
			key := pair[0].Value
			isExtension := strings.HasPrefix(key, "x-") && key != extension.Key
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

// isVariableName reports whether a placeholder comes before the = in an item of an environment list.
func isVariableName(keys []string, text, placeholder string) bool {
	name, _, _ := strings.Cut(text, "=")
	return slices.Equal(keys[len(keys)-2:], []string{"environment", "[]"}) && strings.Contains(name, placeholder)
}

// isCommandLine reports whether Compose splits the sealable text at keys into words.
func isCommandLine(keys []string) bool {
	last := keys[len(keys)-1]
	return (last == "command" || last == "entrypoint") && keys[len(keys)-2] != "environment"
}

// addsWords reports whether a command line has more words with the real value of a placeholder.
func (s *scanner) addsWords(line, placeholder string) bool {
	var sealed, revealed types.ShellCommand
	return sealed.DecodeMapstructure(line) == nil &&
		revealed.DecodeMapstructure(strings.ReplaceAll(line, placeholder, s.Sealed.Value(placeholder))) == nil &&
		len(revealed) > len(sealed)
}

// checkSealed reports whether a file uses sealed values only where they can stay sealed.
func (s *scanner) checkSealed(u *unit) bool {
	before := s.Errors
	walkScalars(u.root, nil, func(n *yaml.Node, written []string) {
		keys := asServiceKeys(written)
		recordPlainUses(s.Needs, u, n, keys)
		if text := u.text(n); strings.Contains(text, sops.Marker) && sops.HasCiphertext([]byte(text)) {
			s.Errorf(stackvalues.RuleSOPS, u.pos(n), stackvalues.CiphertextMessage)
		}
		for _, placeholder := range s.Sealed.Find(u.text(n)) {
			field := strings.ReplaceAll(strings.Join(written, "."), ".[]", "")
			switch {
			case !isSealable(keys):
				s.RefuseSealed(placeholder, field, u.pos(n))
			case isVariableName(keys, u.text(n), placeholder):
				s.RefuseSealed(placeholder, "the name of a variable in "+field, u.pos(n))
			case isCommandLine(keys) && s.addsWords(u.text(n), placeholder):
				s.Errorf(stackvalues.RuleSealed, u.pos(n), "variable %s is sealed, so it cannot be split into the words of %s; "+
					"quote it to pass one argument, or if it is not secret, run `gitopsctl var set --stack %s --plain %[1]s=VALUE`",
					s.Sealed.Name(placeholder), field, s.Stack)
			case len(keys) == 3 && keys[0] == "services":
				s.Add(manifest.Notice, stackvalues.RuleSealed, u.pos(n), keys[1], "sealed variable %s is not split into words "+
					"or unquoted in %s; if it holds several arguments, store it with --plain",
					s.Sealed.Name(placeholder), keys[2])
			}
		}
	})
	return s.Errors == before
}
