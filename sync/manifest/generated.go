package manifest

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// This file describes the values that Helm charts generate.
//
// Each stack has a [GeneratedMemory], which its rendering reads and replaces, and which the cluster stores sealed.
// Nothing else writes it: an administrator or a restore queues a [GeneratedEdit], which the next rendering applies.

// The rules of problems about generated values.
const (
	RuleGeneratedFollows = "generated.follows"
	RuleGeneratedShared  = "generated.shared"
	RuleGeneratedUnused  = "generated.unused"
)

// GeneratedMemory is what the renderings of a stack share.
type GeneratedMemory struct {
	Digests map[string]string          `json:"digests,omitempty"`  // by download
	States  map[string]json.RawMessage `json:"releases,omitempty"` // of gitops-render, by NAMESPACE/RELEASE

	// Releases describes the keys of States. Release 0.3.0 stores none.
	Releases map[string]GeneratedRelease `json:"index,omitempty"`
	// Unused holds the values that were set and that no chart has generated yet, by [GeneratedName].
	Unused map[string][]byte `json:"unused,omitempty"`
	Edits  []string          `json:"edits,omitempty"` // the IDs of those that were applied last
}

// GeneratedRelease describes the latest rendering of a Helm release.
type GeneratedRelease struct {
	Chart     string                     `json:"chart,omitempty"`
	HasValues bool                       `json:"hasValues,omitzero"` // also if none of them is in a Secret
	Secrets   map[string]GeneratedSecret `json:"secrets,omitempty"`  // those with generated keys, by NAMESPACE/NAME
	Services  []string                   `json:"services,omitempty"`
	Data      []string                   `json:"data,omitempty"`   // see [DataKey]
	IsRemoved bool                       `json:"removed,omitzero"` // the stack no longer has it
	// Install is a hash of the stack's secrets when the release was last rendered as an install. See [Chart.Install].
	Install string `json:"install,omitempty"`

	// A release that inherits values gets the lineage of its predecessor, and a higher generation.
	Lineage    string `json:"lineage,omitempty"`
	Generation int    `json:"generation,omitzero"`
}

// GeneratedSecret is a Secret with generated keys.
type GeneratedSecret struct {
	Template  string            `json:"template,omitempty"` // identifies it within the chart, whatever its name
	Data      map[string][]byte `json:"data,omitempty"`     // nil if the memory has no room for it
	Generated []string          `json:"generated,omitempty"`
	Set       []string          `json:"set,omitempty"` // those of Generated that an administrator has set
}

// GeneratedEdit is one change of a stack's values.
type GeneratedEdit struct {
	ID    string   `json:"-"`
	Set   string   `json:"set,omitempty"` // a [GeneratedName]
	Value []byte   `json:"value,omitempty"`
	Reset []string `json:"reset,omitempty"` // [GeneratedName]s
	// Restore replaces values of the release Into.
	Restore *Inheritance `json:"restore,omitempty"`
	Into    string       `json:"into,omitempty"`
}

// Inheritance is the state of a release, which another one takes over.
type Inheritance struct {
	State   json.RawMessage   `json:"state"`
	Renames map[string]string `json:"renames,omitempty"` // the new NAMESPACE/NAME of each Secret
}

// GeneratedStore is what a cluster has for the stacks of one source.
type GeneratedStore struct {
	Memories map[string]*GeneratedMemory // by stack, including removed ones that have left data
	Edits    map[string][]GeneratedEdit  // by stack, oldest first
	Data     map[string]bool             // the [DataKey]s that exist
}

// GeneratedName identifies a key of a Secret. secret is NAMESPACE/NAME, or only a name if the namespace is not known yet.
func GeneratedName(secret, key string) string { return secret + "/" + key }

// SplitGeneratedName is the inverse of [GeneratedName].
func SplitGeneratedName(name string) (secret, key string) {
	at := strings.LastIndexByte(name, '/')
	return name[:max(at, 0)], name[at+1:]
}

// IsSecretNamed reports whether a user means NAMESPACE/NAME by a text, which may lack the namespace.
func IsSecretNamed(secret, text string) bool {
	_, name, _ := strings.Cut(secret, "/")
	return text == secret || text == name
}

// DataKey identifies local data independently of its node. name is that of a named volume, a host path, or for the
// claim templates of a StatefulSet STACK/SERVICE.
func DataKey(kind MountKind, name string) string { return string(kind) + ":" + name }

// ParseMemory decodes a memory. No data is an empty one.
func ParseMemory(data []byte) (*GeneratedMemory, error) {
	m := &GeneratedMemory{}
	if data != nil && json.Unmarshal(data, m) != nil {
		return &GeneratedMemory{}, errors.New("the stack's generated values have an unknown format; upgrade gitopsd")
	}
	return m, nil
}

// MemoryEssence returns the part of an encoded memory whose change makes a new release of the stack.
func MemoryEssence(data []byte) []byte {
	m, err := ParseMemory(data)
	if err != nil {
		return data
	}
	return Canonical(GeneratedMemory{Digests: m.Digests, States: m.States})
}

// Pending returns the edits that the memory lacks.
func (m *GeneratedMemory) Pending(edits []GeneratedEdit) (out []GeneratedEdit) {
	for _, e := range edits {
		if !slices.Contains(m.Edits, e.ID) {
			out = append(out, e)
		}
	}
	return out
}

// ReleaseOf returns the release that has a service, or had it last, or "".
func (m *GeneratedMemory) ReleaseOf(service string) (found string) {
	for _, key := range sortedKeys(m.Releases) {
		r, best := m.Releases[key], m.Releases[found]
		isBetter := found == "" || best.IsRemoved && (!r.IsRemoved || r.Generation > best.Generation)
		if isBetter && slices.Contains(r.Services, service) {
			found = key
		}
	}
	return found
}

// randomResults returns what the random functions of a release have returned, by call.
func randomResults(state json.RawMessage) map[string]json.RawMessage {
	var s struct{ Results map[string]json.RawMessage }
	_ = json.Unmarshal(state, &s) // gitops-render reports an invalid state
	for _, call := range sortedKeys(s.Results) {
		if strings.HasPrefix(call, "now.") {
			delete(s.Results, call)
		}
	}
	return s.Results
}

// HasRandomResults reports whether the chart of a release has called a random function.
func HasRandomResults(state json.RawMessage) bool { return len(randomResults(state)) > 0 }

// DecodeGenerated parses what a cluster has stored. It omits what it cannot parse, which fails the stack that it belongs to.
func DecodeGenerated(in GeneratedValues) *GeneratedStore {
	out := &GeneratedStore{Memories: map[string]*GeneratedMemory{}, Edits: map[string][]GeneratedEdit{}, Data: in.Data}
	for _, stack := range sortedKeys(in.Memories) {
		if m, err := ParseMemory(in.Memories[stack]); err == nil {
			out.Memories[stack] = m
		}
	}
	for _, stack := range sortedKeys(in.Edits) {
		for _, id := range sortedKeys(in.Edits[stack]) {
			if e := (GeneratedEdit{ID: id}); json.Unmarshal(in.Edits[stack][id], &e) == nil {
				out.Edits[stack] = append(out.Edits[stack], e)
			}
		}
	}
	return out
}
