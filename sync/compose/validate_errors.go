package compose

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// reportSchemaError turns one error of the schema into a problem.
func (s *scanner) reportSchemaError(u *unit, e *jsonschema.ValidationError) {
	if s.Stopped() {
		return
	}
	at := e.InstanceLocation
	_, key := e.ErrorKind.(*kind.FalseSchema)
	if _, list := e.ErrorKind.(*kind.UniqueItems); !key && u.lacksVariableAt(at, list) {
		return
	}
	pos, _ := u.descend(at)
	name := dottedPath(at)
	service := ""
	if len(at) > 1 && at[0] == "services" {
		service = at[1]
	}
	fail := func(format string, args ...any) {
		s.Add(manifest.Error, "schema", pos, service, "%s %s", yamlfile.PathOrFile(name), fmt.Sprintf(format, args...))
	}
	switch k := e.ErrorKind.(type) {
	case *kind.AdditionalProperties:
		for _, key := range slices.Sorted(slices.Values(k.Properties)) {
			s.reportUnknownKey(u, at, key, service)
		}
	case *kind.FalseSchema:
		// The library reports every key of a mapping that has an error. Only unknown keys matter.
		if last := len(at) - 1; last >= 0 && !slices.Contains(keysBelow(at[:last]), at[last]) {
			s.reportUnknownKey(u, at[:last], at[last], service)
		}
	case *kind.Type:
		want := make([]string, len(k.Want))
		for i, w := range k.Want {
			want[i] = yamlfile.TypeName(w)
		}
		fail("must be %s, not %s", strings.Join(want, " or "), yamlfile.TypeName(k.Got))
	case *kind.Required:
		fail("needs %s", strings.Join(k.Missing, " and "))
	case *kind.Minimum:
		fail("must be at least %s", k.Want.RatString())
	case *kind.Maximum:
		fail("must be at most %s", k.Want.RatString())
	case *kind.UniqueItems:
		s.Add(manifest.Notice, "schema", pos, service, "%s has a duplicate entry, which is ignored", name) // as in Compose
	case *kind.Enum:
		var want []string
		for _, w := range k.Want {
			want = append(want, fmt.Sprint(w))
		}
		fail("must be one of %s", strings.Join(want, ", "))
	case *kind.Pattern:
		want := "letters, digits, ., - and _" // as container_name does
		if strings.HasSuffix(name, ".pull_policy") {
			want = "always, missing or never"
		}
		fail("cannot be %q; use %s", diag.Shorten(k.Got), want)
	case *kind.Format:
		fail("is not a %s, such as 1m30s", k.Want)
	default:
		fail("does not match the Compose schema: %s", strings.TrimRight(yamlfile.SchemaErrorText(e), "."))
	}
}

// dottedPath formats a path of a document, such as services.web.image.
func dottedPath(at []string) string {
	parts := make([]string, len(at))
	for i, p := range at {
		parts[i] = diag.Shorten(p)
	}
	return strings.Join(parts, ".")
}

func (s *scanner) reportUnknownKey(u *unit, at []string, key, service string) {
	if s.Stopped() {
		return
	}
	pos, _ := u.descend(append(slices.Clone(at), key))
	name, known := dottedPath(append(slices.Clone(at), key)), keysBelow(at)
	switch {
	case len(at) > 0 && at[0] == "include":
		s.Add(manifest.Notice,
			"key-no-effect", pos, "", "unknown key %s is ignored; expected one of: %s", name, strings.Join(known, ", "))
	case len(known) == 0:
		s.Add(manifest.Error, "key-unknown", pos, service, "%s: invalid name; use letters, digits, ., - and _", name)
	default:
		s.Add(manifest.Error, "key-unknown", pos, service, "unknown key %s; %s", name, diag.Suggest(key, known))
	}
}

// keysBelow lists the keys that the specification knows below a path of a document.
func keysBelow(at []string) []string {
	at = slices.Clone(at)
	for i, part := range at {
		if _, err := strconv.Atoi(part); err == nil && i > 0 {
			at[i] = tree.PathMatchList
		}
	}
	here := tree.NewPath(at...)
	var out []string
	for _, p := range schema.AttributePaths() {
		parts := p.Parts()
		if len(parts) != len(at)+1 || parts[len(at)] == tree.PathMatchAll {
			continue
		}
		if len(at) == 0 || here.Matches(tree.NewPath(parts[:len(at)]...)) {
			out = append(out, parts[len(at)])
		}
	}
	return out
}
