package compose

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	lists "github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// Unknown keys are errors, so removing a key or one of its values would fail the repositories that use it.
func TestConfigurationKeysOnlyGrow(t *testing.T) {
	t.Parallel()
	lists.Grows(t, "testdata/compat/keys.txt", slices.Concat(
		listKeys("gitops.yaml:", reflect.TypeFor[settings.File]()),
		listKeys("service:", reflect.TypeFor[extension.Service]()),
		listKeys("stack:", reflect.TypeFor[extension.Stack]()),
		listKeys("mount:", reflect.TypeFor[extension.Mount]()),
		listKeys("volume:", reflect.TypeFor[extension.Volume]()),
	), *update)
}

// listKeys returns the path of every key below a type, and PATH=VALUE for each value of an enumeration.
func listKeys(prefix string, of reflect.Type) (keys []string) {
	for of.Kind() == reflect.Pointer || of.Kind() == reflect.Slice || of.Kind() == reflect.Map {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range reflect.VisibleFields(of) {
		if !yamlfile.Choices(nil).Has(f) {
			continue
		}
		path := prefix + f.Tag.Get("yaml")
		keys = append(keys, path)
		for value := range strings.FieldsSeq(f.Tag.Get("enum")) {
			keys = append(keys, path+"="+value)
		}
		keys = append(keys, listKeys(path+".", f.Type)...)
	}
	return keys
}
