package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/Masterminds/sprig/v3"
	chart "helm.sh/helm/v4/pkg/chart/v2"
	"sigs.k8s.io/yaml"
)

// This file makes a release render the same each time. Functions with random results repeat their earlier ones, and
// lookup finds the objects of the previous rendering.

// releaseState is what one rendering of a release passes to the next. The caller stores it sealed.
type releaseState struct {
	// Results holds the result of each call, by function, arguments and number of the call.
	Results map[string]json.RawMessage `json:"results,omitempty"`
	// Keys holds the generated value of each key of a Secret, which outranks the order of calls.
	Keys map[string]string `json:"keys,omitempty"`
	// Objects holds those that the chart looks up, by kind, namespace and name.
	Objects map[string]map[string]any `json:"objects,omitempty"`
	// Set holds the values that an administrator gave to keys of Secrets, which outrank what the chart generates.
	Set map[string][]byte `json:"set,omitempty"`
}

var (
	randomFunctions = strings.Fields(`randAlphaNum randAlpha randAscii randNumeric randBytes randInt uuidv4 shuffle now
		genPrivateKey genCA genCAWithKey genSelfSignedCert genSelfSignedCertWithKey genSignedCert genSignedCertWithKey
		htpasswd bcrypt encryptAES`)
	// derivingFunctions need the real value of a sealed variable, instead of its token.
	derivingFunctions = strings.Fields(`htpasswd bcrypt encryptAES derivePassword sha1sum sha256sum sha512sum b64dec urlquery`)
)

// shortestSecret is the length from which a generated string is secret. A shorter one, such as the suffix of a job's
// name, depends only on its call, so that a client without the state renders the same.
const shortestSecret = 6

type stableValues struct {
	state     *releaseState
	chart     *chart.Metadata
	isFresh   bool // rendered as a new installation, whatever the request
	namespace string
	sealed    map[string]string // by token
	calls     map[string]int    // of this pass
	lookedUp  map[string]bool
	derived   []string
}

func newStableValues(req *helmRequest) *stableValues {
	state := &releaseState{
		Results: map[string]json.RawMessage{}, Keys: map[string]string{}, Objects: map[string]map[string]any{},
		Set: map[string][]byte{},
	}
	data, _ := json.Marshal(req.State) // it was decoded; the copy leaves the request unchanged
	_ = json.Unmarshal(data, state)
	return &stableValues{state: state, namespace: req.Namespace, sealed: req.Sealed}
}

// functions starts a pass, and returns the template functions that differ from Helm's.
func (s *stableValues) functions() template.FuncMap {
	s.calls, s.lookedUp = map[string]int{}, map[string]bool{}
	original := sprig.TxtFuncMap()
	original["urlquery"] = func(text string) string { return template.URLQueryEscaper(text) }
	out := template.FuncMap{
		"lookup": s.lookup,
		"keys": func(dicts ...map[string]any) []string { // Sprig's order is random
			names := []string{}
			for _, dict := range dicts {
				names = append(names, slices.Sorted(maps.Keys(dict))...)
			}
			return names
		},
		"values": func(dict map[string]any) []any {
			values := []any{}
			for _, name := range slices.Sorted(maps.Keys(dict)) {
				values = append(values, dict[name])
			}
			return values
		},
	}
	out["b64enc"] = s.encoder(base64.StdEncoding.EncodeToString)
	out["b32enc"] = s.encoder(base32.StdEncoding.EncodeToString)
	for _, name := range []string{"toJson", "toRawJson", "toPrettyJson"} {
		encode, _ := original[name].(func(any) string) // as Sprig declares them
		out[name] = func(v any) string { return s.escapeInJSON(encode(v)) }
		out["must"+strings.ToUpper(name[:1])+name[1:]] = out[name]
	}
	for _, name := range slices.Concat(randomFunctions, derivingFunctions) {
		f := reflect.ValueOf(original[name])
		out[name] = reflect.MakeFunc(f.Type(), func(args []reflect.Value) []reflect.Value { return s.call(name, f, args) }).Interface()
	}
	return out
}

// encoder returns a function that encodes the real value of a sealed variable. The result for a secret is secret too.
func (s *stableValues) encoder(encode func([]byte) string) func(string) string {
	return func(text string) string {
		for token, value := range s.sealed {
			if value != "" && strings.Contains(text, token) { // a client does not know it, and keeps the token
				text, s.derived = strings.ReplaceAll(text, token, value), append(s.derived, value)
			}
		}
		encoded := encode([]byte(text))
		if slices.ContainsFunc(s.secrets(), func(secret string) bool { return strings.Contains(text, secret) }) {
			s.derived = append(s.derived, encoded)
		}
		return encoded
	}
}

// escapeInJSON replaces each token whose value JSON would write differently.
func (s *stableValues) escapeInJSON(text string) string {
	for token, value := range s.sealed {
		if strings.Contains(text, token) && strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r == '"' || r == '\\' }) {
			quoted, _ := json.Marshal(value) // a string
			escaped := string(quoted[1 : len(quoted)-1])
			text, s.derived = strings.ReplaceAll(text, token, escaped), append(s.derived, value, escaped)
		}
	}
	return text
}

func (s *stableValues) reveal(text string) (revealed string, hasToken bool) {
	for token, value := range s.sealed {
		if strings.Contains(text, token) {
			text, hasToken = strings.ReplaceAll(text, token, value), true
		}
	}
	return text, hasToken
}

func (s *stableValues) call(name string, f reflect.Value, args []reflect.Value) []reflect.Value {
	plain, isDerived := make([]any, len(args)), false
	for i, arg := range args {
		if arg.Kind() == reflect.String && slices.Contains(derivingFunctions, name) {
			text, hasToken := s.reveal(arg.String())
			args[i], isDerived = reflect.ValueOf(text), isDerived || hasToken
		}
		plain[i] = args[i].Interface()
	}
	if !slices.Contains(randomFunctions, name) {
		results := f.Call(args)
		if isDerived && results[0].String() != "" {
			s.derived = append(s.derived, results[0].String())
		}
		return results
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%v", plain))
	call := name + "." + hex.EncodeToString(sum[:6])
	s.calls[call]++
	key := fmt.Sprintf("%s.%d", call, s.calls[call])
	if length, ok := firstInt(plain); ok && length < shortestSecret && len(plain) == 1 && name != "randBytes" {
		return []reflect.Value{reflect.ValueOf(shortString(key, length, name == "randNumeric"))}
	}
	earlier := reflect.New(f.Type().Out(0))
	if json.Unmarshal(s.state.Results[key], earlier.Interface()) != nil {
		results := f.Call(args)
		if len(results) > 1 && !results[1].IsNil() {
			return results
		}
		s.state.Results[key], _ = json.Marshal(results[0].Interface()) // a string, number, time or certificate
		_ = json.Unmarshal(s.state.Results[key], earlier.Interface())  // so that the first result equals the later ones
	}
	results := []reflect.Value{earlier.Elem()}
	if f.Type().NumOut() > 1 {
		results = append(results, reflect.Zero(f.Type().Out(1)))
	}
	return results
}

func firstInt(args []any) (n int, ok bool) {
	if len(args) > 0 {
		n, ok = args[0].(int)
	}
	return n, ok
}

func shortString(key string, length int, isNumeric bool) string {
	alphabet := "abcdefghijklmnopqrstuvwxyz"
	if isNumeric {
		alphabet = "0123456789"
	}
	sum := sha256.Sum256([]byte(key))
	for i := range sum {
		sum[i] = alphabet[int(sum[i])%len(alphabet)]
	}
	return string(sum[:max(length, 0)])
}

func (s *stableValues) lookup(_, kind, namespace, name string) (map[string]any, error) {
	id := kind + "/" + namespace + "/" + name
	s.lookedUp[id] = true
	var found map[string]any // a copy, which the template may change
	data, err := json.Marshal(s.state.Objects[id])
	if err == nil {
		err = json.Unmarshal(data, &found)
	}
	if found == nil {
		found = map[string]any{}
	}
	return found, err
}

var documentSeparator = regexp.MustCompile(`(?m)^---.*$`)

// dataObjects returns the decoded data of the rendered Secrets and ConfigMaps, by kind, namespace and name.
func (s *stableValues) dataObjects(outputs map[string]string) map[string]map[string]string {
	out := map[string]map[string]string{}
	for _, text := range outputs {
		for _, document := range documentSeparator.Split(text, -1) {
			var o struct {
				Kind             string
				Metadata         struct{ Name, Namespace string }
				Data, StringData map[string]string
			}
			if yaml.Unmarshal([]byte(document), &o) != nil || o.Kind != "Secret" && o.Kind != "ConfigMap" {
				continue // the caller reports invalid YAML
			}
			values := map[string]string{}
			for key, value := range o.Data {
				if decoded, err := base64.StdEncoding.DecodeString(value); o.Kind == "Secret" && err == nil {
					value = string(decoded)
				}
				values[key] = value
			}
			maps.Copy(values, o.StringData)
			out[o.Kind+"/"+cmp.Or(o.Metadata.Namespace, s.namespace)+"/"+o.Metadata.Name] = values
		}
	}
	return out
}

// callOf returns the call whose result is a string, or "".
func (s *stableValues) callOf(value string) string {
	encoded, _ := json.Marshal(value) // a string
	for key, result := range s.state.Results {
		if string(result) == string(encoded) {
			return key
		}
	}
	return ""
}

// rebind gives each key of a Secret its earlier value, if a call now yields another. That happens when a new version of
// the chart, or a lookup that succeeds, changes the order of calls. It reports whether a result changed.
func (s *stableValues) rebind(outputs map[string]string) bool {
	bound := map[string]string{}
	for id, values := range s.dataObjects(outputs) {
		for key, value := range values {
			earlier, call := s.state.Keys[id+"/"+key], s.callOf(value)
			if earlier != "" && earlier != value && call != "" {
				bound[call] = earlier
			}
		}
	}
	for _, value := range bound {
		delete(s.state.Results, s.callOf(value)) // that call gets a new value
	}
	for call, value := range bound {
		s.state.Results[call], _ = json.Marshal(value) // a string
	}
	return len(bound) > 0
}

// remember records the generated keys and the objects that were looked up. It reports whether those changed.
func (s *stableValues) remember(outputs map[string]string) bool {
	keys, objects := map[string]string{}, map[string]map[string]any{}
	maps.Copy(keys, s.state.Keys) // a key that is disabled may return
	maps.Copy(objects, s.state.Objects)
	for id, values := range s.dataObjects(outputs) {
		data := map[string]any{}
		for key, value := range values {
			if s.callOf(value) != "" {
				keys[id+"/"+key] = value
			}
			if set, isSet := s.state.Set[id+"/"+key]; isSet {
				value = string(set)
			}
			value, _ = s.reveal(value)
			if strings.HasPrefix(id, secretPrefix) {
				value = base64.StdEncoding.EncodeToString([]byte(value))
			}
			data[key] = value
		}
		if s.lookedUp[id] {
			objects[id] = newObject(id, data)
		}
	}
	isChanged := len(objects) > 0 && !reflect.DeepEqual(objects, s.state.Objects)
	s.state.Keys, s.state.Objects = keys, objects
	return isChanged
}

func newObject(id string, data map[string]any) map[string]any {
	kind, rest, _ := strings.Cut(id, "/")
	namespace, name, _ := strings.Cut(rest, "/")
	metadata := map[string]any{"namespace": namespace, "name": name}
	return map[string]any{"apiVersion": "v1", "kind": kind, "metadata": metadata, "data": data}
}

// addKept adds the objects that the chart no longer renders because it has found them.
func (s *stableValues) addKept(outputs map[string]string) {
	rendered := s.dataObjects(outputs)
	for id, object := range s.state.Objects {
		if data, err := json.Marshal(object); err == nil && s.lookedUp[id] && rendered[id] == nil {
			outputs["kept/"+id] = string(data)
		}
	}
}

// secrets lists the values that must not be stored in clear text.
func (s *stableValues) secrets() []string {
	out := slices.Concat(s.derived, slices.Collect(maps.Values(s.state.Keys)))
	for _, value := range s.state.Set {
		out = append(out, string(value))
	}
	for _, value := range s.sealed { // lookup can return it
		if len(s.state.Objects) > 0 && len(value) >= shortestSecret {
			out = append(out, value)
		}
	}
	for key, result := range s.state.Results {
		var text string
		var certificate struct{ Key string }
		if json.Unmarshal(result, &text) != nil && json.Unmarshal(result, &certificate) == nil {
			text = certificate.Key
		}
		if len(text) >= shortestSecret && !strings.HasPrefix(key, "now.") {
			out = append(out, text)
		}
	}
	for _, text := range slices.Clone(out) {
		out = append(out, base64.StdEncoding.EncodeToString([]byte(text)))
		if lines := strings.Split(text, "\n"); len(lines) > 2 && lines[1] != "" {
			out = append(out, lines[1]) // a PEM block may be indented
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// mask hides secrets in a message, which a chart can compose.
func (s *stableValues) mask(text string) string {
	for _, secret := range s.secrets() {
		text = strings.ReplaceAll(text, secret, "***")
	}
	return text
}
