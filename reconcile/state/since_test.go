package state

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fieldPaths lists the members of a JSON value. Items of lists share one path.
func fieldPaths(path string, value any) (out []string) {
	switch value := value.(type) {
	case map[string]any:
		for name, inner := range value {
			out = append(append(out, path+"."+name), fieldPaths(path+"."+name, inner)...)
		}
	case []any:
		for _, inner := range value {
			out = append(out, fieldPaths(path+"[]", inner)...)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func pathsOf(t *testing.T, c Change) []string {
	var value any
	if err := json.Unmarshal(c.Object, &value); err != nil {
		t.Fatal(err)
	}
	return fieldPaths(c.Table, value)
}

// Without the fields whose tags name a later format, each object has exactly the fields of that format's log. That
// covers every field of a service, which is part of the table "specs".
func TestFieldsNameTheirFormat(t *testing.T) {
	const lastUntagged = 6
	for format := lastUntagged; format <= Format; format++ {
		log, err := os.ReadFile(logOf(format))
		if err != nil {
			t.Fatal(err)
		}
		var pinned []string
		for line := range bytes.Lines(log) {
			cmd, err := Decode(bytes.SplitN(line, []byte("\t"), 4)[3])
			if err != nil {
				t.Fatal(err)
			}
			if first := cmd.Items[0][0]; strings.HasSuffix(first.Key, "/full") {
				pinned = append(pinned, pathsOf(t, first)...)
			}
		}
		var written []string
		for _, full := range filledObjects() {
			if older := tables[full.Table].forFormat(full.Object, format); older != nil {
				full.Object = older
			}
			written = append(written, pathsOf(t, full)...)
		}
		for _, path := range written {
			if !slices.Contains(pinned, path) {
				t.Errorf("format %d lacks %s: tag the field with `since:\"%d\"` after raising Format if %[3]d is "+
					"released, then run this test with -write", format, path, Format)
			}
		}
		for _, path := range pinned {
			if !slices.Contains(written, path) {
				t.Errorf("%s is in format %d, but is gone or has the tag of a later format", path, format)
			}
		}
	}
}

func TestOlderLogsGetNoNewerFields(t *testing.T) {
	why := Reason{ID: "task.exited", Message: "it exited", Cause: Cause{Task: "shop/web.1.1"}}
	stack := Stack{Name: "shop", Back: &why, History: []Outcome{{Reason: why}}}
	cmd := Command{Items: []Item{{Set("n1", Node{Name: "n1"}), Set("shop", stack)}}}
	proposed := manifest.Canonical(cmd)

	old := cmd.Adapt(&View{Format: CausesFormat - 1})
	if got := manifest.Canonical(old); bytes.Contains(got, []byte("cause")) || !bytes.Contains(got, []byte("it exited")) {
		t.Errorf("an older log gets %s", got)
	}
	if stored := ForFormat(&stack, CausesFormat-1); !bytes.Equal(encodeObject(stored), old.Items[0][1].Object) {
		t.Errorf("ForFormat gives %+v, but the log has %s", stored, old.Items[0][1].Object)
	}
	if !bytes.Equal(manifest.Canonical(cmd), proposed) || stack.Back.Cause != why.Cause || stack.History[0].Reason != why {
		t.Error("the input was modified")
	}
	raising := cmd
	raising.Format = CausesFormat
	if got := raising.Adapt(&View{Format: CausesFormat - 1}); !reflect.DeepEqual(got, raising) {
		t.Errorf("the command that raises the format became %+v", got)
	}
}

func TestNewerField(t *testing.T) {
	type container struct {
		Old string `json:"old"`
		New bool   `json:"new,omitempty" since:"7"`
	}
	for want, value := range map[string]any{
		"":    []container{{Old: "set"}},
		"new": map[string][]*container{"a": {nil, {New: true}}},
	} {
		if got := NewerField(value, 6); got != want {
			t.Errorf("format 6 lacks %q of %+v, want %q", got, value, want)
		}
		if got := NewerField(value, 7); got != "" {
			t.Errorf("format 7 lacks %q", got)
		}
	}
}
