package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// recordPlainUses records the variables of a value that cannot be sealed. n may be nil.
func recordPlainUses(n *stackvalues.Needs, u *unit, value *yaml.Node, keys []string) {
	if n == nil {
		return
	}
	namesVariable := len(keys) == 3 && keys[2] == "environment" && (keys[0] == "secrets" || keys[0] == "configs")
	if _, isSet := u.vars.Lookup(value.Value); namesVariable && !isSet {
		n.Require(value.Value)
	}
	if isSealable(keys) {
		if len(keys) == 3 && (keys[2] == "command" || keys[2] == "entrypoint") {
			recordCommandUses(n, u, value.Value, keys[2])
		}
		return
	}
	field := keys[min(2, len(keys)-1)]
	variables.Trace(value.Value, u.vars.Values, func(name, _ string) { n.MarkPlain(name, field) })
	if len(keys) == 5 && field == "build" && keys[3] == "args" { // a name without a value takes the variable
		if yamlfile.IsNull(value) {
			n.MarkPlain(keys[4], field)
		} else if keys[4] == "[]" {
			n.MarkPlain(value.Value, field)
		}
	}
}

// recordCommandUses marks the variables that would give other arguments if they were sealed, because a
// sealed value is neither split nor unquoted.
func recordCommandUses(n *stackvalues.Needs, u *unit, line, field string) {
	used := map[string]string{}
	split := func(values map[string]string, observe func(name, value string)) (args types.ShellCommand) {
		_ = args.DecodeMapstructure(variables.Trace(line, values, observe)) // loading reports the error
		return args
	}
	plain := split(u.vars.Values, func(name, _ string) { used[name] = u.vars.Values[name] })
	for name, value := range used {
		values, placeholder := maps.Clone(u.vars.Values), manifest.Placeholder("", name)
		values[name] = placeholder
		sealed := split(values, nil)
		if value != "" && !slices.EqualFunc(sealed, plain, func(a, b string) bool {
			return strings.ReplaceAll(a, placeholder, value) == b
		}) {
			n.MarkPlain(name, field)
		}
	}
}

// ExampleValue implements [render.ExampleProvider]. n keeps ports and addresses distinct.
func (Reader) ExampleValue(name, field string, n int) string {
	if field == "deploy" && (strings.Contains(name, "DOMAIN") || strings.Contains(name, "HOST")) {
		return "example.org"
	}
	switch field {
	case "ports", "expose":
		if !strings.Contains(name, "PORT") && (strings.Contains(name, "IP") || strings.Contains(name, "ADDR")) {
			return "127.0.0.1"
		}
		return strconv.Itoa(20000 + n)
	case "volumes", "devices", "working_dir", "driver_opts":
		return "/srv/" + strings.ToLower(name)
	case "dns", "extra_hosts":
		return fmt.Sprintf("192.0.2.%d", 1+n%250)
	case "restart":
		return "always"
	case "mem_limit", "mem_reservation", "shm_size":
		return "1g"
	case "deploy", "scale", "cpus", "user", "group_add":
		return "1"
	}
	return "example" + strconv.Itoa(n)
}
