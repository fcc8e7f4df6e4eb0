package compose

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"

	"github.com/gitopsd/gitopsd/sync/compose/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	sopsRule          = "sops"
	ciphertextMessage = "the value is SOPS ciphertext, which is not decrypted here; move it to an encrypted .env, " +
		"env_file, secret or config"
)

// noteCiphertext records a mounted file as encrypted if a chunk of it has an encrypted value.
func (t *checkout) noteCiphertext(file string, chunk []byte) {
	if sops.HasCiphertext(chunk) {
		t.encrypted[file] = true
	}
}

// openSOPS parses and decrypts a file. The file is nil after an error, and the plaintext is nil then
// or if decryption is skipped.
func (s *scanner) openSOPS(name string, data []byte) (*sops.File, []byte) {
	pos := manifest.Pos{File: name}
	if !s.charge(weight{bytes: len(data)}, pos) {
		return nil, nil
	}
	var plain []byte
	f, err := sops.Parse(name, data)
	if err == nil && s.skipDecryption {
		s.add(manifest.Notice, sopsRule, pos, "",
			"the encrypted values are not verified or compared locally; push and run `gitopsctl plan --revision`")
	} else if err == nil {
		plain, err = f.Decrypt(s.ageKeys)
	}
	if err != nil {
		if at, ok := errors.AsType[*sops.Error](err); ok {
			pos.Line = at.Line
		}
		s.errorf(sopsRule, pos, "cannot decrypt: %v", err)
		return nil, nil
	}
	return f, plain
}

func (s *scanner) decryptionErrors() []manifest.Problem {
	return slices.DeleteFunc(slices.Clone(s.problems), func(p manifest.Problem) bool {
		return p.Rule != sopsRule || p.Severity != manifest.Error
	})
}

// loadEncryptedEnv reads an encrypted env file. Each encrypted value becomes a placeholder.
func (s *scanner) loadEncryptedEnv(
	file string, data []byte, into map[string]string, lookup dotenv.LookupFn,
) ([]assignment, bool) {
	f, _ := s.openSOPS(file, data)
	if f == nil {
		return nil, false
	}
	// Moving the stack changes no placeholder. Each service has its own, as references may differ.
	relative, _ := filepath.Rel(s.envDir, file)
	origin := filepath.ToSlash(relative) + "\x00" + s.envUser
	var list []assignment
	for _, v := range f.Values {
		pos := manifest.Pos{File: file, Line: v.Line}
		if v.Name == "" || f.Format == sops.Binary {
			s.errorf(sopsRule, pos, "an encrypted env file must be a flat list of variables; "+
				"encrypt it with --input-type dotenv --output-type dotenv")
			return nil, false
		}
		name := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(v.Name), "export "))
		value, ok := s.envValue(f, v, name, orMap(lookup, into), pos)
		if !ok {
			return nil, false
		}
		if v.IsEncrypted() && (value != "" || s.skipDecryption) {
			value = s.sealed.add(origin, name, string(s.reveal(value, pos)))
		}
		into[name], s.plainOf[v.Stored] = value, value
		list = append(list, assignment{name: name, line: v.Line})
	}
	return list, true
}

// envValue applies the syntax of .env to one value. Its errors say nothing about the text.
func (s *scanner) envValue(
	f *sops.File, v *sops.Value, name string, lookup dotenv.LookupFn, pos manifest.Pos,
) (string, bool) {
	value, isValid := v.Text, true
	if !v.IsEncrypted() {
		value = v.Stored
	}
	if f.Format == sops.Dotenv {
		line, parsed := []byte(v.Assignment(value)), map[string]string{}
		if work, _ := checkEnvSize(line); !s.charge(weight{bytes: work}, pos) {
			return "", false
		}
		missed := map[string]bool{}
		isValid = parseEnv(pos.File, line, parsed, "", recordMisses(lookup, missed)) == nil
		lacksDefault := func(unset string) bool {
			return strings.Contains(value, "$"+unset) || strings.Contains(value, "${"+unset+"}")
		}
		if slices.ContainsFunc(sortedKeys(missed), lacksDefault) { // the unset name may be part of a password
			s.add(s.unsetLevel, "variable-unset", pos, "", "the value of %s refers to an "+
				"unset variable; set it, or put the value in single quotes to keep its $", shorten(name))
		}
		value = parsed[name]
	}
	if !isValid || !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
		s.errorf("env-file", pos, "the value of %s is not valid .env text; edit it with sops, "+
			"and put a value with $ or quotes in single quotes", shorten(name))
		return "", false
	}
	if sops.HasCiphertext([]byte(value)) {
		s.errorf(sopsRule, pos, ciphertextMessage)
		return "", false
	}
	return value, s.charge(weight{values: 1, bytes: len(value)}, pos)
}

// replaceCiphertext puts placeholders into the model where compose-go, which reads the env files of
// includes by itself, substituted ciphertext.
func (s *scanner) replaceCiphertext(v any) any {
	if len(s.plainOf) == 0 {
		return v
	}
	switch v := v.(type) {
	case map[string]any:
		for key := range v {
			v[key] = s.replaceCiphertext(v[key])
		}
	case []any:
		for i := range v {
			v[i] = s.replaceCiphertext(v[i])
		}
	case string:
		return sops.ReplaceCiphertext(v, func(stored string) string {
			if placeholder, ok := s.plainOf[stored]; ok {
				return placeholder
			}
			return stored
		})
	}
	return v
}
