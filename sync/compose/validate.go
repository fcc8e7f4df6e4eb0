package compose

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// composeSchema is the schema of the Compose specification, compiled once.
var composeSchema = sync.OnceValues(func() (*jsonschema.Schema, error) {
	c := jsonschema.NewCompiler()
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(schema.Schema))
	if err != nil {
		return nil, fmt.Errorf("read the Compose schema: %w", err)
	}
	if err := c.AddResource("compose-spec.json", doc); err != nil {
		return nil, fmt.Errorf("read the Compose schema: %w", err)
	}
	return c.Compile("compose-spec.json")
})

// casts convert the results of substitution to numbers and booleans where the specification requires them.
var casts = sync.OnceValue(func() map[tree.Path]interpolation.Cast {
	return loader.ToOptions(&types.ConfigDetails{}, nil).Interpolate.TypeCastMapping
})

var castError = regexp.MustCompile(`error while interpolating ([^\n]+?): failed to cast to expected type`)

// validate checks one file against the schema, so that all errors are reported with their line. compose-go checks
// only the merged project, and stops at the first error. Values that lack a required variable are skipped.
func (s *scanner) validate(u *unit) {
	before := len(s.Problems)
	raw := yamlfile.ToValue(u.root, func(n *yaml.Node) string { return n.Value }).(map[string]any)
	doc, err := interpolation.Interpolate(raw, interpolation.Options{
		LookupValue: u.vars.Lookup, TypeCastMapping: casts(), Substitute: s.substitute})
	if s.Stopped() {
		return
	}
	if err != nil {
		// The library's text quotes values; only the paths are used.
		for _, m := range castError.FindAllStringSubmatch(err.Error(), -1) {
			at := strings.Split(m[1], ".")
			if u.lacksVariableAt(at, false) {
				continue
			}
			pos, _ := u.descend(at)
			s.Errorf("schema", pos, "%s must be a number or a boolean after variable substitution", m[1])
		}
		if len(s.Problems) == before && len(u.vars.Missing) == 0 {
			s.Errorf("schema", manifest.Pos{File: u.file},
				"variable substitution failed; check the ${...} references in this file")
		}
		// The result lacks the values that failed, so the file is checked without casts.
		doc = yamlfile.ToValue(u.root, u.text).(map[string]any)
	}
	if doc["include"] == nil { // only this key may be null, because compose-go reads it before validation
		delete(doc, "include")
	}
	if services, isMapping := doc["services"].(map[string]any); isMapping && !u.isWhole {
		maps.DeleteFunc(services, func(name string, _ any) bool { return !u.isUsed(name) })
		doc = map[string]any{"services": services}
	}
	sch, err := composeSchema()
	if err != nil {
		panic(err) // the schema is a constant of the library
	}
	data, err := json.Marshal(doc)
	if err != nil {
		pos := manifest.Pos{File: u.file}
		if n := yamlfile.FindNonFinite(u.root); n != nil {
			pos = u.pos(n)
		}
		s.Errorf("schema", pos, ".inf and .nan are not supported; use a finite number or quote the value")
		return
	}
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(string(data)))
	if err != nil {
		s.Errorf("schema", manifest.Pos{File: u.file},
			"the file cannot be converted to JSON; use only strings, numbers, lists and mappings")
		return
	}
	var verr *jsonschema.ValidationError
	if errors.As(sch.Validate(value), &verr) {
		reported := len(s.Problems)
		for _, leaf := range yamlfile.SchemaErrors(verr) {
			s.reportSchemaError(u, leaf)
		}
		if len(s.Problems) == reported && len(u.vars.Missing) == 0 {
			s.Errorf("schema", manifest.Pos{File: u.file}, "the file does not match the Compose schema")
		}
	}
}

// substitute is called by compose-go for each string. Variables without a value are already reported.
func (s *scanner) substitute(text string, lookup template.Mapping) (string, error) {
	if err := s.Tree.Canceled(); err != nil || !strings.Contains(text, "$") {
		return text, err
	}
	return variables.Substitute(text, lookup)
}
