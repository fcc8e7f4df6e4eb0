package compose

import (
	"cmp"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	quotedWord   = regexp.MustCompile(`'([a-z_-]+)'`)
	alternatives = regexp.MustCompile(`^\^\((.*)\)\$$`)
)

// enumerations returns the values that the schema lists for an attribute: as an enum, as the alternatives of a pattern,
// or in its description.
func enumerations(node any, path string, out map[string][]string) {
	switch node := node.(type) {
	case []any:
		for _, child := range node {
			enumerations(child, path, out)
		}
	case map[string]any:
		list, _ := node["enum"].([]any)
		for _, value := range list {
			out[path] = append(out[path], value.(string))
		}
		if pattern, _ := node["pattern"].(string); alternatives.MatchString(pattern) {
			pattern = strings.ReplaceAll(alternatives.FindStringSubmatch(pattern)[1], "([0-9]+[wdhms])+", "2h")
			out[path] = append(out[path], strings.Split(pattern, "|")...)
		}
		if text, _ := node["description"].(string); !strings.Contains(text, "e.g.") && !strings.Contains(text, "Deprecated") {
			for _, m := range quotedWord.FindAllStringSubmatch(text, -1) {
				out[path] = append(out[path], m[1])
			}
		}
		for key, child := range node {
			if slices.Contains([]string{"$defs", "properties", "patternProperties", "items", "oneOf"}, key) || key[0] == '^' {
				enumerations(child, path, out)
			} else {
				enumerations(child, strings.TrimPrefix(path+"."+key, "."), out)
			}
		}
	}
}

// valueUses has, for each such attribute, a service in which @ stands for the value, or else the rest of the file. It is
// followed by the values that mean the same as leaving the attribute out.
var valueUses = map[string][]string{
	"container_spec.cgroup":                   {"cgroup: @"},
	"container_spec.env_file.format":          {"env_file: [{path: a.env, format: @}]"},
	"container_spec.gpus":                     {"gpus: @"},
	"container_spec.ipc":                      {"ipc: @"},
	"container_spec.logging.driver":           {"logging: {driver: @}", "json-file"},
	"container_spec.network_mode":             {"network_mode: @"},
	"container_spec.pull_policy":              {"build: ., pull_policy: @", "missing", "if_not_present"},
	"container_spec.userns_mode":              {"userns_mode: @"},
	"container_spec.uts":                      {"uts: @"},
	"container_spec.volumes.bind.propagation": {"volumes: [{type: bind, source: /a, target: /a, bind: {propagation: @}}]"},
	"container_spec.volumes.bind.recursive": {
		"volumes: [{type: bind, source: /a, target: /a, read_only: true, bind: {recursive: @}}]", "enabled",
	},
	"container_spec.volumes.bind.selinux":       {"volumes: [{type: bind, source: /a, target: /a, bind: {selinux: @}}]"},
	"container_spec.volumes.type":               {"volumes: [{type: @, source: ${SOURCE}, target: /a}]"},
	"deployment.endpoint_mode":                  {"deploy: {endpoint_mode: @}", "vip"},
	"deployment.mode":                           {"deploy: {mode: @}", "replicated"},
	"deployment.restart_policy.condition":       {"deploy: {restart_policy: {condition: @}}", "any"},
	"deployment.rollback_config.failure_action": {"deploy: {rollback_config: {failure_action: @}}"},
	"deployment.rollback_config.order":          {"deploy: {rollback_config: {order: @}}", "stop-first"},
	"deployment.update_config.failure_action":   {"deploy: {update_config: {failure_action: @}}"},
	"deployment.update_config.order":            {"deploy: {update_config: {order: @}}", "stop-first"},
	"development.watch.action":                  {"develop: {watch: [{path: ., target: /a, action: @, exec: {command: a}}]}"},
	"gpus":                                      {"gpus: @"},
	"network.driver":                            {"\nnetworks: {default: {driver: @}}", "bridge"},
	"schedule.concurrency":                      {"\njobs: {j: {image: x, triggers: {schedule: [{cron: '0 * * * *', concurrency: @}]}}}"},
	"schedule.missed_fires":                     {"\njobs: {j: {image: x, triggers: {schedule: [{cron: '0 * * * *', missed_fires: @}]}}}"},
	"service.restart":                           {`restart: "@"`, "on-failure"},
	"workload_spec.build.network":               {"pull_policy: build, build: {context: ., network: @}", "default"},
	"workload_spec.depends_on.condition":        {"depends_on: {other: {condition: @}}"},
	"workload_spec.ports.mode":                  {"ports: [{target: 80, published: 80, mode: @}]", "ingress"},
}

// wholeSections has the rows of the manual that give the reason for all values of a section.
var wholeSections = map[string]string{"schedule": "`jobs`", "development": "`develop`"}

// Each value changes the stack without a complaint, or has a reason in the manual.
func TestEveryValueOfTheSpecificationWorksOrHasAReason(t *testing.T) {
	t.Parallel()
	var root any
	page, err := os.ReadFile("../../docs/compose-differences.md")
	if err != nil || json.Unmarshal([]byte(schema.Schema), &root) != nil {
		t.Fatal("cannot read the manual or the schema", err)
	}
	_, reasons, _ := strings.Cut(string(page), "## Keys and values that are not honored")
	all := map[string][]string{"container_spec.env_file.format": {"raw"}} // the schema leaves it to the implementation
	enumerations(root, "", all)
	render := func(text, source string) *manifest.Bundle {
		service, rest, _ := strings.Cut(text, "\n")
		return load(t, Options{Source: "shop", Vars: map[string]string{"SOURCE": source}, Root: writeTree(t, map[string]string{
			"a.env": "A='$b'\n", "Dockerfile": "FROM a:1\n", ".dockerignore": "*\n",
			"compose.yaml": "volumes: {data: {}}\nservices:\n  other: {image: x, healthcheck: {test: a}}\n" +
				"  web: {image: x, " + strings.ReplaceAll(service, "${SOURCE}", `"${SOURCE}"`) + "}\n" + rest,
		})})
	}
	for path, values := range all {
		use := valueUses[path]
		if len(use) == 0 {
			t.Errorf("%s has the values %q, but no example", path, values)
			continue
		}
		key := regexp.MustCompile(`(\w+): "?@"?`).FindStringSubmatch(use[0])
		without := render(strings.NewReplacer(", "+key[0], "", key[0]+", ", "", key[0], "").Replace(use[0]), "")
		for _, value := range values {
			b := render(strings.ReplaceAll(use[0], "@", value), map[string]string{"bind": "/a", "volume": "data"}[value])
			problems := slices.DeleteFunc(b.Problems, func(p manifest.Problem) bool { return p.Rule == "build" })
			row := cmp.Or(wholeSections[strings.Split(path, ".")[0]], key[1]+`[^|]*\b`+strings.TrimSuffix(value, "2h"))
			hasReason := regexp.MustCompile(`(?m)^\| [^|]*` + row).MatchString(reasons)
			isDefault := slices.Contains(use[1:], value)
			switch hasEffect := manifest.Hash(b.Stacks) != manifest.Hash(without.Stacks); {
			case len(problems) > 0 && !hasReason:
				t.Errorf("%s: %s has no row in docs/compose-differences.md: %v", path, value, problems)
			case len(problems) == 0 && !hasEffect && !isDefault:
				t.Errorf("%s: %s is accepted without an effect", path, value)
			}
		}
	}
	if len(all) < len(valueUses) {
		t.Errorf("the schema has values for %d attributes, but there are %d examples", len(all), len(valueUses))
	}
}

func TestAnInvisibleCharacterIsNamed(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"    image:\u00a0x", "  \u00a0\u00a0image: x", "    image:\u200b x"} {
		b := load(t, Options{Root: writeTree(t, map[string]string{"compose.yaml": "services:\n  web:\n" + line + "\n\n    user: a\n"})})
		if got := problemText(b.Problems); !strings.Contains(got, "compose.yaml:3: error: invalid YAML: the line has the invisible") {
			t.Errorf("%q: %s", line, got)
		}
	}
}
