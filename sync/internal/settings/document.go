package settings

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stackKeys act only through the stacks that they render, whose changes a plan shows. Some may hold secrets.
var stackKeys = []string{
	"stacks", "discover", "exclude", "vars", "profiles", "clusters", "nodes", "defaults", "policy", "placement",
	"rebalance", "dataRoot", "windows", "volumePlugins", "allowFrom",
}

// maxDocumentValue keeps a document within one entry of the Raft log. A larger value is replaced by its hash.
const maxDocumentValue = 48 << 10

// Document returns [manifest.Bundle.SourceSettings].
func (s *File) Document() []byte {
	file := *s
	file.Prune.Enabled = cmp.Or(s.Prune.Enabled, new(true))
	file.Prune.Budget = cmp.Or(s.Prune.Budget, manifest.DefaultPruneBudget)
	file.ChangeBudget = cmp.Or(s.ChangeBudget, 100)
	doc := setFields(file, stackKeys...)

	// Rules are matched by their target, which is unique.
	updates, promotions := map[string]any{}, map[string]any{}
	for _, e := range s.ImageUpdates {
		target := cmp.Or(e.Stack, "*") + "/" + cmp.Or(e.Service, "*") + "@" + e.Cluster
		updates[strings.TrimSuffix(target, "@")] = setFields(e)
	}
	for _, e := range s.Promotions {
		promotions[e.From+" to "+cmp.Or(e.To, "file "+e.File)] = setFields(e)
	}
	doc["imageUpdates"] = updates
	doc["promotions"] = promotions
	for key, value := range doc {
		if len(manifest.Canonical(value)) > maxDocumentValue {
			doc[key] = manifest.Hash(value)
		}
	}
	return manifest.Canonical(doc)
}

// setFields returns the fields of a struct that are set, by their keys in the file.
func setFields(entry any, omitted ...string) map[string]any {
	fields := map[string]any{}
	for field, value := range reflect.ValueOf(entry).Fields() {
		key := field.Tag.Get("yaml")
		switch {
		case key == "" || key == "-" || value.IsZero() || slices.Contains(omitted, key):
		case value.Kind() == reflect.Struct:
			fields[key] = setFields(value.Interface())
		default:
			fields[key] = value.Interface()
		}
	}
	return fields
}
