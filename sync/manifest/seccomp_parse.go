package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// The values that the runtime accepts. SCMP_ACT_NOTIFY is left out, because it calls a program on the host.
var (
	seccompActions = []string{
		"SCMP_ACT_KILL", "SCMP_ACT_KILL_PROCESS", "SCMP_ACT_KILL_THREAD", "SCMP_ACT_TRAP",
		"SCMP_ACT_ERRNO", "SCMP_ACT_TRACE",
		seccompAllow, seccompLog,
	}
	seccompOps = []string{
		"SCMP_CMP_NE", "SCMP_CMP_LT", "SCMP_CMP_LE", "SCMP_CMP_EQ", "SCMP_CMP_GE", "SCMP_CMP_GT",
		"SCMP_CMP_MASKED_EQ",
	}
	seccompFlags = []string{"SECCOMP_FILTER_FLAG_TSYNC", "SECCOMP_FILTER_FLAG_LOG", "SECCOMP_FILTER_FLAG_SPEC_ALLOW"}
)

// ParseSeccomp parses a profile in Docker's format, which adds archMap, includes and excludes to that of the OCI
// runtime specification. An unknown key is an error, because a misspelled one could weaken the profile. The error is a
// [*SeccompError].
func ParseSeccomp(data []byte) (*Seccomp, error) {
	var whole json.RawMessage
	if err := json.Unmarshal(data, &whole); err != nil {
		offset := int64(len(data))
		var syntax *json.SyntaxError
		if errors.As(err, &syntax) {
			offset = syntax.Offset
		}
		return nil, &SeccompError{lineAt(data, offset), fmt.Errorf("invalid JSON: %w", err)}
	}
	r := &seccompReader{data: data, dec: json.NewDecoder(bytes.NewReader(data)), seen: map[string]bool{}}
	r.dec.DisallowUnknownFields()
	if err := r.read(); err != nil {
		return nil, &SeccompError{lineAt(data, r.offset), explainJSONError(err)}
	}
	return &r.out, nil
}

// SeccompError is an error in a profile.
type SeccompError struct {
	Line int // from 1
	err  error
}

func (e *SeccompError) Error() string { return e.err.Error() }

func lineAt(data []byte, offset int64) int {
	return 1 + bytes.Count(data[:min(offset, int64(len(data)))], []byte("\n"))
}

// explainJSONError rewords an error of the decoder for the author of the file.
func explainJSONError(err error) error {
	var kind *json.UnmarshalTypeError
	if !errors.As(err, &kind) {
		return errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	want := "a string"
	switch kind.Type.Kind() {
	case reflect.Slice:
		want = "a list"
	case reflect.Struct:
		want = "an object"
	case reflect.Uint, reflect.Uint64:
		want = "a non-negative integer"
	}
	if kind.Field != "" {
		return fmt.Errorf("%s: must be %s, not %s", kind.Field, want, kind.Value)
	}
	return fmt.Errorf("must be %s, not %s", want, kind.Value)
}

// seccompReader decodes valid JSON one value at a time, so that errors have a position.
type seccompReader struct {
	data   []byte
	dec    *json.Decoder
	offset int64 // of the last key or value
	seen   map[string]bool
	out    Seccomp
}

// markPosition records where the next token starts.
func (r *seccompReader) markPosition() {
	r.offset = r.dec.InputOffset()
	r.offset += int64(len(r.data[r.offset:]) - len(bytes.TrimLeft(r.data[r.offset:], " \t\r\n,:")))
}

// decodeValue decodes one value.
func (r *seccompReader) decodeValue(into any) error {
	r.markPosition()
	return r.dec.Decode(into)
}

func (r *seccompReader) read() error {
	if t, err := r.dec.Token(); err != nil || t != json.Delim('{') {
		return errors.New("a profile must be an object with defaultAction and syscalls")
	}
	for r.dec.More() {
		r.markPosition()
		t, err := r.dec.Token()
		if err != nil {
			return err
		}
		key := t.(string) // keys of valid JSON are strings
		if r.seen[key] {
			return fmt.Errorf("duplicate key %s", key)
		}
		r.seen[key] = true
		if err := r.readField(key); err != nil {
			return fmt.Errorf("%s: %w", key, explainJSONError(err))
		}
	}
	r.offset = 0
	switch {
	case r.out.defaultAction == "":
		return errors.New("defaultAction is missing; set the action for system calls that match no rule")
	case len(r.out.architectures) > 0 && len(r.out.archMap) > 0:
		return errors.New("both architectures and archMap are set; keep one of them")
	}
	return nil
}

func (r *seccompReader) readField(key string) error {
	switch key {
	case "defaultAction":
		if err := r.decodeValue(&r.out.defaultAction); err != nil {
			return err
		}
		return checkAction(r.out.defaultAction)
	case "defaultErrnoRet":
		if err := r.decodeValue(&r.out.defaultErrnoRet); err != nil {
			return err
		}
		return checkErrno(r.out.defaultErrnoRet)
	case "architectures":
		if err := r.decodeValue(&r.out.architectures); err != nil {
			return err
		}
		return checkArches(r.out.architectures)
	case "archMap":
		if err := r.decodeValue(&r.out.archMap); err != nil {
			return err
		}
		for _, m := range r.out.archMap {
			if err := checkArches(append([]string{m.Architecture}, m.SubArchitectures...)); err != nil {
				return err
			}
		}
		return nil
	case "flags":
		if err := r.decodeValue(&r.out.flags); err != nil {
			return err
		}
		for _, f := range r.out.flags {
			if !slices.Contains(seccompFlags, f) {
				return fmt.Errorf("unknown value %q; use %s", f, strings.Join(seccompFlags, ", "))
			}
		}
		return nil
	case "comment":
		var any json.RawMessage
		return r.decodeValue(&any)
	case "syscalls":
		return r.readSyscalls()
	case "listenerPath", "listenerMetadata":
		return errors.New("seccomp listeners are not supported; remove the key")
	}
	return errors.New("unknown key")
}

func (r *seccompReader) readSyscalls() error {
	switch t, err := r.dec.Token(); {
	case err != nil:
		return err
	case t == nil:
		return nil
	case t != json.Delim('['):
		return errors.New("must be a list")
	}
	for r.dec.More() {
		var rule seccompRule
		if err := r.decodeValue(&rule); err != nil {
			return err
		}
		if err := rule.check(); err != nil {
			return err
		}
		if rule.Name != "" {
			rule.Names = []string{rule.Name}
		}
		r.out.rules = append(r.out.rules, rule)
	}
	_, err := r.dec.Token()
	return err
}

func (c *seccompRule) check() error {
	switch {
	case c.Name != "" && len(c.Names) > 0:
		return errors.New("a rule has both name and names; keep names")
	case c.Name == "" && len(c.Names) == 0:
		return errors.New("a rule has no system calls; set names")
	case slices.Contains(c.Names, ""):
		return errors.New("names: a name is empty")
	}
	if err := checkAction(c.Action); err != nil {
		return fmt.Errorf("action: %w", err)
	}
	if err := checkErrno(c.ErrnoRet); err != nil {
		return fmt.Errorf("errnoRet: %w", err)
	}
	for _, a := range c.Args {
		if a.Index > 5 {
			return fmt.Errorf("args: the index must be from 0 to 5, not %d", a.Index)
		}
		if !slices.Contains(seccompOps, a.Op) {
			return fmt.Errorf("args: op: unknown value %q; use one of %s", a.Op, strings.Join(seccompOps, ", "))
		}
	}
	for _, name := range slices.Concat(c.Includes.Caps, c.Excludes.Caps) {
		if !strings.HasPrefix(name, "CAP_") {
			return fmt.Errorf("caps: %q is not a capability such as CAP_SYS_ADMIN", name)
		}
	}
	return nil
}

func checkAction(a string) error {
	if a == "SCMP_ACT_NOTIFY" {
		return errors.New("SCMP_ACT_NOTIFY is not supported; use SCMP_ACT_ERRNO or SCMP_ACT_ALLOW")
	}
	if !slices.Contains(seccompActions, a) {
		return fmt.Errorf("unknown value %q; use one of %s", a, strings.Join(seccompActions, ", "))
	}
	return nil
}

func checkErrno(n *uint) error {
	if n != nil && *n > maxErrno {
		return fmt.Errorf("errno %d is out of range; the maximum is %d", *n, maxErrno)
	}
	return nil
}

func checkArches(list []string) error {
	for _, a := range list {
		if !strings.HasPrefix(a, "SCMP_ARCH_") {
			return fmt.Errorf("unknown architecture %q; use a value such as SCMP_ARCH_X86_64", a)
		}
	}
	return nil
}
