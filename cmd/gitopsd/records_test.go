package main

import (
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// pinnedRecords has a line for each field of each kind of record: its path, its JSON type, and the log format of the
// first release that has it. Lines are never changed or removed.
const pinnedRecords = "testdata/compat/records.txt"

var pinRecords = flag.Bool("pin-records", false, "add the new fields of records to "+pinnedRecords)

// describeFields lists a type and its members as JSON has them.
func describeFields(path string, t reflect.Type, above []reflect.Type) []string {
	isA := func(i reflect.Type) bool { return reflect.PointerTo(t).Implements(i) }
	switch {
	case t.Kind() == reflect.Pointer:
		return describeFields(path, t.Elem(), above)
	case slices.Contains(above, t):
		return []string{path + " recursive"}
	case isA(reflect.TypeFor[encoding.TextMarshaler]()), isA(reflect.TypeFor[json.Marshaler]()):
		return []string{path + " " + strings.Replace(t.String(), "jsontext.Value", "json.RawMessage", 1)} // its alias
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return describeFields(path+"[]", t.Elem(), above)
	case t.Kind() == reflect.Map:
		return describeFields(path+"{}", t.Elem(), above)
	case t.Kind() != reflect.Struct:
		return []string{path + " " + t.Kind().String()}
	}
	out := []string{path + " object"}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name == "-" || !f.IsExported() && !f.Anonymous:
		case name == "" && f.Anonymous:
			out = append(out, describeFields(path, f.Type, append(above, t))...)
		case name == "":
			out = append(out, describeFields(path+"."+f.Name, f.Type, append(above, t))...)
		default:
			out = append(out, describeFields(path+"."+name, f.Type, append(above, t))...)
		}
	}
	return out
}

func TestRecordFieldsArePinned(t *testing.T) {
	var fields []string
	for kind, of := range state.DeclaredRecords() {
		fields = append(fields, describeFields(kind, of, nil)...)
	}
	slices.Sort(fields)
	fields = slices.Compact(fields)

	text, err := os.ReadFile(pinnedRecords)
	if err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(strings.Lines(string(text)))
	for _, line := range lines {
		field := line[:strings.LastIndexByte(line, ' ')]
		if at := slices.Index(fields, field); at >= 0 {
			fields = slices.Delete(fields, at, at+1)
		} else {
			t.Errorf("stored records have %q, which was removed or changed; add a new field instead", field)
		}
	}
	if !*pinRecords {
		if len(fields) > 0 {
			t.Errorf("run this test with -pin-records to pin the new fields:\n%s", strings.Join(fields, "\n"))
		}
		return
	}
	for _, field := range fields {
		lines = append(lines, fmt.Sprintf("%s %d\n", field, state.Format))
	}
	slices.Sort(lines)
	if err := os.WriteFile(pinnedRecords, []byte(strings.Join(lines, "")), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestEveryKindOfRecordIsDeclared(t *testing.T) {
	definition := regexp.MustCompile(`\bRecords\[.*\] *(?:= *|\()"([^"]+)"`)
	namedKinds := strings.NewReplacer(
		"state.FloatingAddressKind", strconv.Quote(state.FloatingAddressKind),
		"state.AddressSettingsKind", strconv.Quote(state.AddressSettingsKind),
		"state.HookKind", strconv.Quote(state.HookKind),
	)
	root, declared, found := os.DirFS("../.."), state.DeclaredRecords(), map[string]bool{}
	for _, top := range []string{"reconcile", "policy", "cluster", "cmd"} {
		err := fs.WalkDir(root, top, func(name string, e fs.DirEntry, err error) error {
			if err == nil && e.Name() == "node_modules" {
				return fs.SkipDir
			}
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			source, err := fs.ReadFile(root, name)
			for _, m := range definition.FindAllStringSubmatch(namedKinds.Replace(string(source)), -1) {
				found[m[1]] = true
				if declared[m[1]] == nil {
					t.Errorf("%s: pass the kind %q to state.Declare", name, m[1])
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for kind := range declared {
		if !found[strings.TrimPrefix(kind, state.NodeRecords(state.AnyNode))] {
			t.Errorf("this test does not find the definition of %q", kind)
		}
	}
}
