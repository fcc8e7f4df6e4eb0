package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"sigs.k8s.io/yaml"
)

// This file names generated values by Secret and key, and changes them on request. A Secret is NAMESPACE/NAME, and a
// key NAMESPACE/NAME/KEY.

const secretPrefix = "Secret/"

// cheapFunctions are the random functions that a probe calls again. It recognizes the results of the others.
var cheapFunctions = []string{"rand", "uuidv4", "shuffle"}

// inherit lays the state of an earlier release over this one.
func (s *stableValues) inherit(from inheritance) {
	if from.State == nil {
		return
	}
	rename := func(id string) string {
		for old, now := range from.Renames {
			if rest, ok := strings.CutPrefix(id+"/", secretPrefix+old+"/"); ok {
				return strings.TrimSuffix(secretPrefix+now+"/"+rest, "/")
			}
		}
		return id
	}
	for _, secret := range from.Renames {
		maps.DeleteFunc(s.state.Set, func(id string, _ []byte) bool { return strings.HasPrefix(id, secretPrefix+secret+"/") })
	}
	maps.Copy(s.state.Results, from.State.Results)
	for id, value := range from.State.Keys {
		s.state.Keys[rename(id)] = value
	}
	for id, value := range from.State.Set {
		s.state.Set[rename(id)] = value
	}
	for old, object := range from.State.Objects {
		id, data := rename(old), map[string]any{}
		maps.Copy(data, dataOf(s.state.Objects[id]))
		maps.Copy(data, dataOf(object))
		s.state.Objects[id] = newObject(id, data)
	}
}

func dataOf(object map[string]any) map[string]any {
	data, _ := object["data"].(map[string]any) // as newObject stores it
	return data
}

// withoutObjects returns a copy for which lookup finds nothing, as in a first rendering.
func (s *stableValues) withoutObjects(req helmRequest) *stableValues {
	req.State = &releaseState{Results: maps.Clone(s.state.Results), Keys: maps.Clone(s.state.Keys)}
	fresh := newStableValues(&req)
	fresh.isFresh = true
	return fresh
}

// secretData returns the revealed data of the rendered Secrets.
func (s *stableValues) secretData(outputs map[string]string) map[string]map[string]string {
	out := map[string]map[string]string{}
	for id, values := range s.dataObjects(outputs) {
		if secret, ok := strings.CutPrefix(id, secretPrefix); ok {
			for key, value := range values {
				values[key], _ = s.reveal(value)
			}
			out[secret] = values
		}
	}
	return out
}

// callsIn returns the calls whose result is part of a value.
func (s *stableValues) callsIn(value string) (calls []string) {
	for call, result := range s.state.Results {
		var texts struct{ Cert, Key string }
		if json.Unmarshal(result, &texts.Key) != nil && json.Unmarshal(result, &texts) != nil || strings.HasPrefix(call, "now.") {
			continue
		}
		isPart := func(text string) bool {
			return len(text) >= shortestSecret && strings.Contains(value, strings.TrimSpace(text))
		}
		if isPart(texts.Cert) || isPart(texts.Key) {
			calls = append(calls, call)
		}
	}
	return calls
}

// describe returns the Secrets with generated keys. Those are the keys that contain a random result, or that a new
// installation would give another value.
func (s *stableValues) describe(req *helmRequest, outputs map[string]string) map[string]*generatedSecret {
	data := s.secretData(outputs)
	if len(data) == 0 || len(s.state.Results)+len(s.state.Objects) == 0 {
		return nil
	}
	probe := s.withoutObjects(*req)
	maps.DeleteFunc(probe.state.Results, func(call string, _ json.RawMessage) bool {
		return slices.ContainsFunc(cheapFunctions, func(name string) bool { return strings.HasPrefix(call, name) })
	})
	probed, err := renderChecked(req, probe)
	if err != nil { // the chart needs what it has kept
		probed = nil
	}
	fresh, templates := probe.secretData(probed), s.templatesOf(outputs)
	maps.Copy(templates, s.templatesOf(probed)) // it also renders the Secrets that are only kept
	out := map[string]*generatedSecret{}
	for secret, values := range data {
		g := &generatedSecret{Template: templates[secret], Data: map[string][]byte{}}
		for _, key := range slices.Sorted(maps.Keys(values)) {
			g.Data[key] = []byte(values[key])
			if other, ok := fresh[secret][key]; ok && other == values[key] && len(s.callsIn(other)) == 0 {
				continue
			} else if !ok && len(s.callsIn(values[key])) == 0 && s.state.Objects[secretPrefix+secret] == nil {
				continue
			}
			g.Generated = append(g.Generated, key)
			if value, isSet := s.state.Set[secretPrefix+secret+"/"+key]; isSet {
				g.Data[key], g.Set = value, append(g.Set, key)
			}
		}
		if len(g.Generated) > 0 {
			out[secret] = g
		}
	}
	return out
}

// templatesOf returns the template of each Secret, with its position among the Secrets of that template.
func (s *stableValues) templatesOf(outputs map[string]string) map[string]string {
	out := map[string]string{}
	for template, text := range outputs {
		count := 0
		for _, document := range documentSeparator.Split(text, -1) {
			for secret := range s.secretData(map[string]string{"": document}) {
				count++
				out[secret] = fmt.Sprintf("%s#%d", template, count)
			}
		}
	}
	return out
}

// edit applies the resets and the values of a request that name generated keys. It returns the names that it used.
func (s *stableValues) edit(req *helmRequest, secrets map[string]*generatedSecret) (used []string, err error) {
	for _, secret := range slices.Sorted(maps.Keys(secrets)) {
		for _, key := range secrets[secret].Generated {
			if slices.Contains(req.Reset, secret+"/"+key) {
				if err := s.reset(req, secret, key); err != nil {
					return nil, err
				}
				used = append(used, secret+"/"+key)
			}
		}
	}
	if len(used) > 0 && len(req.Set) > 0 { // set replaces the new values
		outputs, err := settle(req, s)
		if err != nil {
			return nil, err
		}
		secrets = s.describe(req, outputs)
	}
	for _, secret := range slices.Sorted(maps.Keys(secrets)) {
		_, short, _ := strings.Cut(secret, "/")
		for _, key := range secrets[secret].Generated {
			old := string(secrets[secret].Data[key])
			for _, name := range []string{short + "/" + key, secret + "/" + key} {
				if value, ok := req.Set[name]; ok {
					s.set(secretPrefix+secret+"/"+key, old, value)
					old, used = string(value), append(used, name)
				}
			}
		}
	}
	return used, nil
}

// set gives a key a value. If the old one was the result of a call, whatever the chart builds from it follows.
func (s *stableValues) set(id, old string, value []byte) {
	s.state.Set[id] = value
	call := s.callOf(old)
	if call == "" || !utf8.Valid(value) {
		delete(s.state.Keys, id)
		return
	}
	s.state.Results[call], _ = json.Marshal(string(value)) // a string
	for other, bound := range s.state.Keys {
		if bound == old {
			s.state.Keys[other] = string(value)
		}
	}
	for other, object := range s.state.Objects {
		for key, encoded := range dataOf(object) {
			text, err := base64.StdEncoding.DecodeString(fmt.Sprint(encoded))
			if err == nil && strings.HasPrefix(other, secretPrefix) && len(old) >= shortestSecret {
				replaced := strings.ReplaceAll(string(text), old, string(value))
				dataOf(object)[key] = base64.StdEncoding.EncodeToString([]byte(replaced))
			}
		}
	}
}

// reset repeats the calls that a key is made from. The other keys that use their results change with it.
func (s *stableValues) reset(req *helmRequest, secret, key string) error {
	render := func(from *stableValues, without ...string) (*stableValues, map[string]map[string]string, error) {
		next := from.withoutObjects(*req)
		for _, call := range without {
			maps.DeleteFunc(next.state.Keys, func(_, value string) bool { return next.callOf(value) == call })
			delete(next.state.Results, call)
		}
		outputs, err := settle(req, next)
		data := next.secretData(outputs)
		return next, data, err
	}
	base, before, err := render(s)
	if err != nil {
		return err
	}
	calls := base.callsIn(before[secret][key])
	if len(calls) == 0 { // the chart has transformed the result
		for _, call := range slices.Sorted(maps.Keys(base.state.Results)) {
			if _, data, err := render(base, call); err == nil && data[secret][key] != before[secret][key] {
				calls = append(calls, call)
			}
		}
	}
	next, after, err := render(base, calls...)
	if err != nil {
		return err
	}
	s.state.Results, s.state.Keys = next.state.Results, next.state.Keys
	delete(s.state.Set, secretPrefix+secret+"/"+key)
	delete(dataOf(s.state.Objects[secretPrefix+secret]), key)
	for name, values := range after {
		for k, value := range values {
			if value == before[name][k] && (name != secret || k != key) {
				continue
			}
			delete(s.state.Set, secretPrefix+name+"/"+k)
			if data := dataOf(s.state.Objects[secretPrefix+name]); data != nil {
				data[k] = base64.StdEncoding.EncodeToString([]byte(value))
			}
		}
	}
	return nil
}

// enforce writes the values that were set into the Secrets for which the chart has rendered others.
func (s *stableValues) enforce(outputs map[string]string, secrets map[string]*generatedSecret) {
	if len(s.state.Set) == 0 {
		return
	}
	for template, text := range outputs {
		documents, isChanged := documentSeparator.Split(text, -1), false
		for i, document := range documents {
			for secret, values := range s.secretData(map[string]string{"": document}) {
				g := secrets[secret]
				if g == nil || !slices.ContainsFunc(g.Set, func(key string) bool { return values[key] != string(g.Data[key]) }) {
					continue
				}
				var object map[string]any
				_ = yaml.Unmarshal([]byte(document), &object) // secretData has parsed it
				plain, _ := object["stringData"].(map[string]any)
				data := map[string]any{}
				maps.Copy(data, dataOf(object))
				for _, key := range g.Set {
					delete(plain, key)
					data[key] = g.Data[key] // encoded as base64
				}
				object["data"] = data
				encoded, _ := json.Marshal(object) // it was converted from JSON
				documents[i], isChanged = "\n"+string(encoded)+"\n", true
			}
		}
		if isChanged {
			outputs[template] = strings.Join(documents, "---")
		}
	}
}
