package kubernetes

import (
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// object is one Kubernetes object.
type object struct {
	root                         *yaml.Node
	group, kind, name, namespace string
	origin
	report *diag.Reporter

	read   map[*yaml.Node]bool   // the keys that were read; true if everything below counts as read
	shapes map[*yaml.Node]string // the type of a value that several kinds have, such as Container
}

// origin is where an object comes from.
type origin struct {
	pos manifest.Pos
	// isExact is set if the lines of the nodes are those of the file. Otherwise the object was rendered, and fields are
	// searched in source, which may be empty.
	isExact bool
	source  string
	note    string // names a template outside the repository

	role fileRole
	// base and patch are what a patched object was made from.
	base, patch *object
}

func newObject(root *yaml.Node, from origin, report *diag.Reporter) *object {
	o := &object{root: root, origin: from, report: report, read: map[*yaml.Node]bool{}, shapes: map[*yaml.Node]string{}}
	top := o.top()
	o.kind = top.get("kind").str()
	if group, _, hasGroup := strings.Cut(top.get("apiVersion").str(), "/"); hasGroup {
		o.group = group
	}
	if o.name = top.get("metadata.name").str(); o.name == "" {
		o.name = strings.TrimSuffix(top.get("metadata.generateName").str(), "-")
	}
	o.namespace = top.get("metadata.namespace").str()
	return o
}

func (o *object) String() string { return strings.TrimSpace(o.kind + " " + diag.Shorten(o.name)) }
func (o *object) top() node      { return node{obj: o, value: o.root, line: o.root.Line} }

// annotation returns an annotation, whose value may be absent.
func (o *object) annotation(name string) node {
	return o.top().get("metadata.annotations").whole().key(name)
}

// node is a value inside an object. It may be absent; its getters then return zero values. Reading a node marks it as
// supported, and a value of the wrong type is reported.
type node struct {
	obj      *object
	name     *yaml.Node // its key, if it has one
	value    *yaml.Node
	line     int      // of the node, or of the nearest one that exists
	segments []string // keys, and indexes as [0]
}

// key returns the value of a key, which may contain dots.
func (n node) key(name string) node {
	out := node{obj: n.obj, line: n.line, segments: append(slices.Clip(n.segments), name)}
	if !n.is(yaml.MappingNode, "a mapping") {
		return out
	}
	if k, v := yamlfile.Entry(n.value, name); k != nil {
		out.name, out.value, out.line = k, yamlfile.Deref(v), k.Line
		if _, isRead := n.obj.read[k]; !isRead {
			n.obj.read[k] = false
		}
	}
	return out
}

// get follows a dotted path.
func (n node) get(path string) node {
	for name := range strings.SplitSeq(path, ".") {
		n = n.key(name)
	}
	return n
}

func (n node) exists() bool { return n.value != nil && !yamlfile.IsNull(n.value) }

func (n node) is(kind yaml.Kind, what string) bool {
	isBlank := n.exists() && kind != yaml.ScalarNode && n.value.Kind == yaml.ScalarNode && n.value.Value == ""
	if n.exists() && n.value.Kind != kind && !isBlank && !(n.value.Kind != yaml.ScalarNode && len(n.value.Content) == 0) {
		n.refuse("must be %s", what)
		n.whole()
	}
	return n.exists() && n.value.Kind == kind
}

// as names the type of the node in the reference and in the table of passive fields.
func (n node) as(shape string) node {
	if n.value != nil {
		n.obj.shapes[n.value] = shape
	}
	return n
}

// whole marks everything below the node as read.
func (n node) whole() node {
	if n.name != nil {
		n.obj.read[n.name] = true
	}
	return n
}

func (n node) items() (out []node) {
	if n.is(yaml.SequenceNode, "a list") {
		for i, item := range yamlfile.Items(n.value) {
			segments := append(slices.Clip(n.segments), "["+strconv.Itoa(i)+"]")
			out = append(out, node{obj: n.obj, value: item, line: item.Line, segments: segments})
		}
	}
	return out
}

// keys lists the keys of a mapping that the user chooses.
func (n node) keys() (out []string) {
	if n.whole().is(yaml.MappingNode, "a mapping") {
		for _, pair := range yamlfile.Pairs(n.value) {
			out = append(out, pair[0].Value)
		}
	}
	return out
}

func (n node) str() string {
	if n.is(yaml.ScalarNode, "a single value") {
		return n.value.Value
	}
	return ""
}

func (n node) strings() (out []string) {
	for _, item := range n.whole().items() {
		out = append(out, item.str())
	}
	return out
}

func (n node) stringMap() map[string]string {
	out := map[string]string{}
	for _, name := range n.keys() {
		out[name] = n.key(name).str()
	}
	return out
}

// oneOf returns the value, or the first choice if it is absent.
func (n node) oneOf(choices ...string) string {
	if text := n.str(); slices.Contains(choices, text) {
		return text
	} else if text != "" {
		n.refuse("is %q; use one of %s", diag.Shorten(text), strings.Join(choices, ", "))
	}
	return choices[0]
}

func (n node) isTrue() bool {
	switch strings.ToLower(n.str()) {
	case "true", "yes", "on":
		return true
	case "", "false", "no", "off":
	default:
		n.refuse("must be true or false")
	}
	return false
}

func (n node) isFalse() bool { return n.exists() && !n.isTrue() }

// number returns an integer from 0 to most, or def if it is absent. A leading zero means octal, as in Kubernetes.
func (n node) number(def, most int64) int64 {
	if n.str() == "" {
		return def
	}
	v, err := strconv.ParseInt(n.str(), 0, 64)
	if f, floatErr := strconv.ParseFloat(n.str(), 64); err != nil && floatErr == nil && f == float64(int64(f)) {
		v, err = int64(f), nil // Helm prints large numbers as 1e+06
	}
	if err != nil || v < 0 || v > most {
		n.refuse("is %q; use a number from 0 to %d", diag.Shorten(n.str()), most)
		return def
	}
	return v
}

const (
	maxCount   = 10000
	maxSeconds = 1 << 31
	maxID      = 1<<32 - 2
	second     = manifest.Duration(1e9)
)

func (n node) count(def int) int { return int(n.number(int64(def), maxCount)) }
func (n node) port() uint16      { return uint16(n.number(0, 1<<16-1)) }

func (n node) seconds(def int64) manifest.Duration {
	return manifest.Duration(n.number(def, maxSeconds)) * second
}

// share returns a number, or a percentage of total that is rounded up.
func (n node) share(def string, total int) int {
	text := def
	if n.exists() {
		text = n.str()
	}
	digits, isPercent := strings.CutSuffix(text, "%")
	v, err := strconv.Atoi(digits)
	if err != nil || v < 0 || v > maxCount {
		n.refuse("is %q; use a number or a percentage", diag.Shorten(text))
	}
	if isPercent {
		return (total*v + 99) / 100
	}
	return v
}

var quantityUnits = map[string]string{
	"": "1", "n": "1e-9", "u": "1e-6", "m": "1e-3", "k": "1e3", "M": "1e6", "G": "1e9", "T": "1e12", "P": "1e15",
	"Ki": "1024", "Mi": "1048576", "Gi": "1073741824", "Ti": "1099511627776", "Pi": "1125899906842624",
}

// quantity returns a quantity such as 500m or 1Gi, multiplied by scale and rounded up. It is 0 if it is absent.
func (n node) quantity(scale int64) int64 {
	text := n.str()
	if text == "" {
		return 0
	}
	digits := strings.TrimRight(text, "numkKMGTPi")
	f, err := strconv.ParseFloat(digits, 64) // bounds the exponent
	unit, isUnit := new(big.Rat).SetString(quantityUnits[text[len(digits):]])
	if err == nil && isUnit && f >= 0 && f < 1e18 {
		v, _ := new(big.Rat).SetString(strconv.FormatFloat(f, 'f', 9, 64))
		v.Mul(v, unit).Mul(v, big.NewRat(scale, 1))
		up := new(big.Int).Add(v.Num(), new(big.Int).Sub(v.Denom(), big.NewInt(1)))
		if up.Div(up, v.Denom()).IsInt64() {
			return up.Int64()
		}
	}
	n.refuse("is %q; use a quantity such as 500m or 1Gi", diag.Shorten(text))
	return 0
}

// toValue returns the node as maps, lists and scalars.
func (n node) toValue() any {
	if !n.whole().exists() {
		return nil
	}
	return yamlfile.ToValue(n.value, func(text *yaml.Node) string { return text.Value })
}

func (n node) path() string { return strings.ReplaceAll(strings.Join(n.segments, "."), ".[", "[") }

// pos returns the position of the node. In the source of a rendered object, that is the last line that is found by
// looking for its kind and then for each of its keys.
func (n node) pos() manifest.Pos {
	o := n.obj
	if o.patch != nil {
		written, _ := o.findWritten(n.segments)
		return written.pos()
	}
	if o.isExact {
		return manifest.Pos{File: o.pos.File, Line: n.line}
	}
	pos, offset := o.pos, 0
	for _, text := range append([]string{"kind: " + o.kind}, n.segments...) {
		if !strings.HasPrefix(text, "kind: ") {
			text += ":"
		}
		if i := strings.Index(o.source[offset:], text); i >= 0 {
			offset += i
			pos.Line = 1 + strings.Count(o.source[:offset], "\n")
		}
	}
	return pos
}

// add reports a problem with the node. The message continues a sentence that begins with its path.
func (n node) add(severity manifest.Severity, rule, format string, args ...any) {
	subject := n.obj.String() + n.obj.note + ":"
	if len(n.segments) > 0 {
		subject += " " + n.path()
	}
	n.obj.report.Add(severity, rule, n.pos(), "", "%s %s", subject, fmt.Sprintf(format, args...))
}

func (n node) refuse(format string, args ...any) { n.add(manifest.Error, RuleField, format, args...) }
func (n node) notice(format string, args ...any) {
	n.add(manifest.Notice, RuleIgnored, format, args...)
}

// selector is a label selector.
type selector manifest.LabelSelector

func (s selector) matches(labels map[string]string) bool {
	return manifest.LabelSelector(s).Matches(labels)
}

func equalLabels(want map[string]string) (out selector) {
	for _, name := range slices.Sorted(maps.Keys(want)) {
		out = append(out, manifest.LabelRequirement{Key: name, Operator: "In", Values: []string{want[name]}})
	}
	return out
}

func (n node) selector() selector {
	out := equalLabels(n.as("LabelSelector").get("matchLabels").stringMap())
	for _, e := range n.get("matchExpressions").items() {
		name, values := e.get("key").str(), e.get("values").strings()
		operator := e.get("operator").oneOf("In", "NotIn", "Exists", "DoesNotExist")
		out = append(out, manifest.LabelRequirement{Key: name, Operator: operator, Values: values})
	}
	return out
}
