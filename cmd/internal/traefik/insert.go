package traefik

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

var errLayout = errors.New("an anchor or the layout of its file prevents a safe edit; write it by hand")

// insert adds a value under a path of keys, the last of which must be new. A number selects an item of a list.
// It only adds text, and fails unless the
// result means the same as before apart from that value.
func insert(content string, keys []string, value any) (string, error) {
	mapping, err := parse(content)
	if err != nil || mapping == nil {
		return "", errLayout
	}
	rest := keys
	for len(rest) > 1 {
		if i, err := strconv.Atoi(rest[0]); err == nil && mapping.Kind == yaml.SequenceNode && i < len(mapping.Content) {
			mapping, rest = mapping.Content[i], rest[1:]
			continue
		}
		i := slices.IndexFunc(mapping.Content, func(n *yaml.Node) bool { return n.Value == rest[0] })
		if i < 0 || i%2 == 1 {
			break
		}
		mapping, rest = mapping.Content[i+1], rest[1:]
	}
	for _, key := range slices.Backward(rest) {
		value = map[string]any{key: value}
	}
	var block bytes.Buffer
	encoder := yaml.NewEncoder(&block)
	encoder.SetIndent(2)
	var added map[string]any
	if err := errors.Join(encoder.Encode(value), encoder.Close(), yaml.Unmarshal(block.Bytes(), &added)); err != nil {
		return "", err
	}
	if mapping.Kind != yaml.MappingNode {
		return "", errLayout
	}
	var edited string
	if mapping.Style&yaml.FlowStyle != 0 {
		edited = insertFlow(content, mapping, added)
	} else {
		edited = appendBlock(content, mapping, block.String())
	}
	if !hasOnlyAdded(content, edited, keys[:len(keys)-len(rest)], added) {
		return "", errLayout
	}
	return edited, nil
}

// insertFlow adds an entry after the opening brace of a mapping.
func insertFlow(content string, mapping *yaml.Node, added map[string]any) string {
	lines := strings.SplitAfter(content, "\n")
	line := []rune(lines[mapping.Line-1])
	start := min(mapping.Column-1, len(line))
	encoded, _ := json.Marshal(added) // decoded YAML with text keys
	entry := string(encoded[:len(encoded)-1])
	if len(mapping.Content) > 0 {
		entry += ", "
	}
	lines[mapping.Line-1] = string(line[:start]) + strings.Replace(string(line[start:]), "{", entry, 1)
	return strings.Join(lines, "")
}

// appendBlock adds lines after the last entry of a mapping, and before the comments that follow it.
func appendBlock(content string, mapping *yaml.Node, block string) string {
	newline := "\n"
	if strings.Contains(content, "\r\n") {
		newline = "\r\n"
	}
	if !strings.HasSuffix(content, "\n") {
		content += newline
	}
	lines, lastKey := strings.SplitAfter(content, "\n"), mapping.Content[len(mapping.Content)-2]
	indent, end := lastKey.Column-1, lastKey.Line
	for i := end; i < len(lines); i++ {
		rest := strings.TrimSpace(lines[i])
		depth := len(lines[i]) - len(strings.TrimLeft(lines[i], " "))
		if rest == "" || (rest[0] == '#' && depth <= indent) {
			continue
		}
		if depth < indent || rest == "..." || rest == "---" {
			break
		}
		end = i + 1
	}
	var added []string
	if indent == 0 {
		added = append(added, newline)
	}
	for line := range strings.Lines(block) {
		added = append(added, strings.Repeat(" ", indent)+strings.TrimSuffix(line, "\n")+newline)
	}
	return strings.Join(slices.Insert(lines, end, added...), "")
}

// hasOnlyAdded reports whether edited is before with new entries in the mapping at a path.
func hasOnlyAdded(before, edited string, keys []string, added map[string]any) bool {
	var want, got map[string]any
	if yaml.Unmarshal([]byte(before), &want) != nil || yaml.Unmarshal([]byte(edited), &got) != nil {
		return false
	}
	var at any = want
	for _, key := range keys {
		mapping, _ := at.(map[string]any)
		list, _ := at.([]any)
		if i, err := strconv.Atoi(key); err == nil && i < len(list) {
			at = list[i]
		} else {
			at = mapping[key]
		}
	}
	mapping, _ := at.(map[string]any)
	for key, value := range added {
		if _, exists := mapping[key]; exists || mapping == nil {
			return false
		}
		mapping[key] = value
	}
	return reflect.DeepEqual(want, got)
}
