package state

import (
	"strings"
	"time"
)

// This file describes the changes other than commits that start a deployment.

// Trigger is the change that started a deployment. It is zero for a commit.
type Trigger struct {
	Kind  TriggerKind `json:"kind"`
	Names string      `json:"names"` // sorted, and separated by a comma and a space
	// Digests has TAG@DIGEST for up to 20 moved tags, in the form of Names. It is empty before log format 13.
	Digests string `json:"digests,omitempty" since:"13"`
	// IsCanary is set if moved tags go through canary and blue-green steps.
	IsCanary bool `json:"canary,omitempty" since:"13"`
}

// TriggerKind is the kind of thing that changed.
type TriggerKind string

// The kinds of triggers.
const (
	TriggerSecret   TriggerKind = "secret"
	TriggerVariable TriggerKind = "variable"
	TriggerValues   TriggerKind = "values" // from a secret store or a chart; the names are those of services
	TriggerImage    TriggerKind = "image"  // a tag has moved
)

// IsValue reports whether the change is that of a value that is stored outside Git.
func (t Trigger) IsValue() bool { return t.Kind != "" && t.Kind != TriggerImage }

// List returns the names.
func (t Trigger) List() []string { return strings.Split(t.Names, ", ") }

// String names the change, or is empty for a commit.
func (t Trigger) String() string {
	names := ListSome(t.List())
	switch t.Kind {
	case "":
		return ""
	case TriggerImage:
		return "the new image of " + names
	case TriggerValues:
		return "the new stored value for " + names
	}
	return "the new value of " + string(t.Kind) + " " + names
}

// VariableEdits has the latest changes of stored variables, by "source/stack". The stack is empty for the variables of
// a whole source.
const VariableEdits Records[VariableEdit] = "variable-edits"

func init() { Declare(VariableEdits) }

// VariableEdit says when variables were last set or removed.
type VariableEdit struct {
	At map[string]time.Time `json:"at"` // log time, by name
	// Canary has those that go through canary and blue-green steps.
	Canary []string `json:"canary,omitempty"`
}
