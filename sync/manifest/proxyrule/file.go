package proxyrule

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v4"
)

// maxKeyLength limits a dotted key, and so the depth of a file.
const maxKeyLength = 1000

// ParseFile returns the settings in a YAML or TOML file of Traefik in the form of labels, such as
// "http.services.web.loadBalancer.servers[0].url". A name with dots is spelled as by [KeyOf].
func ParseFile(name, content string) (map[string]string, error) {
	var tree map[string]any
	var err error
	if path.Ext(name) == ".toml" {
		err = toml.Unmarshal([]byte(content), &tree)
	} else {
		tree, err = parseYAML(content)
	}
	if located, isLocated := errors.AsType[*toml.DecodeError](err); isLocated {
		line, _ := located.Position()
		return nil, fmt.Errorf("line %d: %w", line, err)
	}
	if err != nil {
		return nil, err
	}
	settings := map[string]string{}
	flattenMap(settings, "", tree)
	return settings, nil
}

func parseYAML(content string) (tree map[string]any, err error) {
	var root yaml.Node
	if err := yaml.Unmarshal([]byte(content), &root); err != nil || root.IsZero() {
		return nil, err
	}
	if err := checkUniqueKeys(&root); err != nil {
		return nil, err
	}
	err = root.Load(&tree, yaml.WithUniqueKeys(false))
	return tree, err
}

// checkUniqueKeys replaces the library's check, which allocates an error for each pair of equal keys.
func checkUniqueKeys(node *yaml.Node) error {
	isDefined := map[string]bool{}
	for i, child := range node.Content {
		if isKey := node.Kind == yaml.MappingNode && i%2 == 0; isKey {
			if isDefined[child.Value] {
				return fmt.Errorf("line %d: the key %.40q is repeated", child.Line, child.Value)
			}
			isDefined[child.Value] = true
		}
		if err := checkUniqueKeys(child); err != nil {
			return err
		}
	}
	return nil
}

// KeyOf returns the name of a router or service in a file as one part of a dotted key.
func KeyOf(name string) string { return strings.ReplaceAll(name, ".", "_") }

func flattenMap[K comparable](into map[string]string, prefix string, tree map[K]any) {
	hasNames := strings.EqualFold(prefix, "http.routers.") || strings.EqualFold(prefix, "http.services.")
	byText := func(a, b K) int { return cmp.Compare(fmt.Sprintf("%#v", a), fmt.Sprintf("%#v", b)) }
	for _, key := range slices.SortedFunc(maps.Keys(tree), byText) {
		name := fmt.Sprint(key)
		if hasNames {
			name = KeyOf(name)
		}
		if len(prefix)+len(name) <= maxKeyLength {
			flatten(into, prefix+name, tree[key])
		}
	}
}

func flatten(into map[string]string, key string, value any) {
	switch value := value.(type) {
	case map[string]any:
		if len(value) == 0 {
			into[key] = "true"
		}
		flattenMap(into, key+".", value)
	case map[any]any: // a key is a number
		flattenMap(into, key+".", value)
	case []any:
		var items []string
		for i, item := range value {
			if object, isObject := item.(map[string]any); isObject {
				flattenMap(into, fmt.Sprintf("%s[%d].", key, i), object)
			} else {
				items = append(items, fmt.Sprint(item))
			}
		}
		into[key] = strings.Join(items, ",")
	case nil:
		into[key] = ""
	default:
		into[key] = fmt.Sprint(value)
	}
}
