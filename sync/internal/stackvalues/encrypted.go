package stackvalues

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The rule and the message for ciphertext where it cannot be decrypted.
const (
	RuleSOPS          = "sops"
	CiphertextMessage = "the value is SOPS ciphertext, which is not decrypted here; move it to an encrypted .env, " +
		"env_file, secret or config"
)

// openSOPS parses and decrypts a file. The file is nil after an error, and the plaintext is nil then
// or if decryption is skipped.
func (r *Resolver) openSOPS(name string, data []byte, decrypt bool) (*sops.File, []byte) {
	pos := manifest.Pos{File: name}
	if !r.Charge(diag.Weight{Bytes: len(data)}, pos) {
		return nil, nil
	}
	r.Encrypted = append(r.Encrypted, name)
	var plain []byte
	f, err := sops.Parse(name, data)
	if err == nil && r.SkipDecryption {
		r.Add(manifest.Notice, RuleSOPS, pos, "",
			"the encrypted values are not verified or compared locally; push and run `gitopsctl plan --revision`")
	} else if err == nil && decrypt {
		plain, err = f.Decrypt(r.AgeKeys)
	}
	if err != nil {
		if at, ok := errors.AsType[*sops.Error](err); ok {
			pos.Line = at.Line
		}
		r.Errorf(RuleSOPS, pos, "cannot decrypt: %v", err)
		return nil, nil
	}
	if f.Format == sops.JSON && len(f.Values) == 1 && f.Values[0].Name == "data" {
		r.Add(manifest.Notice, RuleSOPS, pos, "", `the file is decrypted as the JSON object {"data": ...}; `+
			"if it was encrypted as binary, give it a name that does not end in .json")
	}
	return f, plain
}

// Decrypt returns the plaintext of a SOPS file. It returns any other file unchanged, and also a SOPS file after an
// error or if decryption is skipped.
func (r *Resolver) Decrypt(name string, data []byte) []byte {
	if sops.HasCiphertext(data) {
		if _, plain := r.openSOPS(name, data, !r.OmitEncrypted); plain != nil {
			return plain
		}
	}
	return data
}

// ErrNotSOPS reports a file that has ciphertext, but not the form of a SOPS file.
var ErrNotSOPS = errors.New("not a SOPS file")

// TryDecrypt returns the plaintext of a SOPS file for a secret, or nil if decryption is skipped. It reports no error.
func (r *Resolver) TryDecrypt(name string, data []byte) ([]byte, error) {
	if !r.Charge(diag.Weight{Bytes: len(data)}, manifest.Pos{File: name}) {
		return nil, ErrNotSOPS
	}
	f, err := sops.Parse(name, data)
	if err != nil {
		return nil, ErrNotSOPS
	} else if r.SkipDecryption {
		return nil, nil
	}
	plain, err := f.Decrypt(r.AgeKeys)
	if len(plain) > manifest.MaxSecret {
		return nil, errors.New("it is larger than " + manifest.Bytes(manifest.MaxSecret).String() + "; split it")
	}
	return plain, err
}

// DecryptionErrors returns the SOPS errors that were reported so far.
func (r *Resolver) DecryptionErrors() []manifest.Problem {
	return slices.DeleteFunc(slices.Clone(r.Problems), func(p manifest.Problem) bool {
		return p.Rule != RuleSOPS || p.Severity != manifest.Error
	})
}

// loadEncryptedEnv reads an encrypted env file. Each encrypted value becomes a placeholder.
func (r *Resolver) loadEncryptedEnv(
	file string, data []byte, into map[string]string, lookup envfile.Lookup,
) ([]envfile.Assignment, bool) {
	f, _ := r.openSOPS(file, data, !r.OmitEncrypted)
	if f == nil {
		return nil, false
	}
	// Moving the stack changes no placeholder. Each service has its own, as references may differ.
	relative, _ := filepath.Rel(r.EnvDir, file)
	origin := filepath.ToSlash(relative) + "\x00" + r.EnvUser
	var list []envfile.Assignment
	for _, v := range f.Values {
		pos := manifest.Pos{File: file, Line: v.Line}
		if v.Name == "" || f.Format == sops.Binary {
			r.Errorf(RuleSOPS, pos, "an encrypted env file must be a flat list of variables; "+
				"encrypt it with --input-type dotenv --output-type dotenv")
			return nil, false
		}
		name := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(v.Name), "export "))
		if v.IsEncrypted() && r.OmitEncrypted {
			r.placeholderOf[v.Stored] = ""
			continue
		}
		value, ok := r.envValue(f, v, name, envfile.WithFallback(lookup, into), pos)
		if !ok {
			return nil, false
		}
		if v.IsEncrypted() && (value != "" || r.SkipDecryption) {
			value = r.Sealed.add(origin, name, string(r.reveal(value, pos)))
		}
		// Interpolation keeps the former spelling, because a correction there could change any field of a task.
		if v.IsBool && r.EnvUser != "" {
			value, r.Booleans[name] = strings.ToLower(value), value
		}
		into[name], r.placeholderOf[v.Stored] = value, value
		list = append(list, envfile.Assignment{Name: name, Line: v.Line})
	}
	return list, true
}

// envValue applies the syntax of .env to one value. Its errors say nothing about the text.
func (r *Resolver) envValue(
	f *sops.File, v *sops.Value, name string, lookup envfile.Lookup, pos manifest.Pos,
) (string, bool) {
	value, isValid := v.Text, true
	if !v.IsEncrypted() {
		value = v.Stored
	}
	if f.Format == sops.Dotenv {
		line, parsed := []byte(v.Assignment(value)), map[string]string{}
		if work, _ := envfile.CheckSize(line); !r.Charge(diag.Weight{Bytes: work}, pos) {
			return "", false
		}
		missed := map[string]bool{}
		isValid = envfile.Parse(pos.File, line, parsed, "", envfile.RecordMisses(lookup, missed)) == nil
		lacksDefault := func(unset string) bool {
			return strings.Contains(value, "$"+unset) || strings.Contains(value, "${"+unset+"}")
		}
		if slices.ContainsFunc(slices.Sorted(maps.Keys(missed)), lacksDefault) { // the unset name may be part of a password
			r.Add(r.UnsetLevel, "variable-unset", pos, "", "the value of %s refers to an "+
				"unset variable; set it, or put the value in single quotes to keep its $", diag.Shorten(name))
		}
		value = parsed[name]
	}
	if !isValid || !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
		r.Errorf("env-file", pos, "the value of %s is not valid .env text; edit it with sops, "+
			"and put a value with $ or quotes in single quotes", diag.Shorten(name))
		return "", false
	}
	if sops.HasCiphertext([]byte(value)) {
		r.Errorf(RuleSOPS, pos, CiphertextMessage)
		return "", false
	}
	return value, r.Charge(diag.Weight{Values: 1, Bytes: len(value)}, pos)
}

// ReplaceCiphertext puts placeholders into a decoded document where a library substituted ciphertext, as compose-go
// does when it reads the env files of includes itself.
func (r *Resolver) ReplaceCiphertext(v any) any {
	if len(r.placeholderOf) == 0 {
		return v
	}
	switch v := v.(type) {
	case map[string]any:
		for key := range v {
			v[key] = r.ReplaceCiphertext(v[key])
		}
	case []any:
		for i := range v {
			v[i] = r.ReplaceCiphertext(v[i])
		}
	case string:
		return sops.ReplaceCiphertext(v, func(stored string) string {
			if placeholder, ok := r.placeholderOf[stored]; ok {
				return placeholder
			}
			return stored
		})
	}
	return v
}
