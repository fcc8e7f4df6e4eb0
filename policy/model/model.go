// Package model has the types of package policy that the API shows and that nodes enforce. It does not link the Rego
// engine, so neither do the packages that need only these types. Other programs should use their aliases in policy.
package model

import "time"

// Level says what a finding does to a stack.
type Level string

// Overview describes a policy for people.
type Overview struct {
	Level      Level            `json:"level"`
	Sets       map[string]Level `json:"sets"` // for the stacks without an entry of their own
	Rules      []Rule           `json:"rules"`
	Exemptions []Exemption      `json:"exemptions"`
	// Lifts says what would no longer be checked without the policy source. It is empty if that has no effect.
	Lifts string `json:"lifts,omitempty"`
}

// Rule describes one rule. All of it comes from the annotations of its Rego file, the only place where it is written.
type Rule struct {
	ID     string `json:"id"`  // set/name
	Set    string `json:"set"` // baseline, restricted or custom
	Title  string `json:"title"`
	Reason string `json:"reason,omitempty"` // why it is a rule
	WayOut string `json:"wayOut,omitempty"` // what to do instead
	File   string `json:"file,omitempty"`   // of the policy source; empty for built-in rules
}

// Exemption lets one stack break one rule for a time. A permanent one ends in the year 9999.
type Exemption struct {
	Rule    string    `json:"rule"`
	Source  string    `json:"source,omitempty" since:"7"` // empty: the first source that had the stack
	Stack   string    `json:"stack"`
	Service string    `json:"service,omitempty"`        // empty: all of the stack
	Path    string    `json:"path,omitempty" since:"7"` // a host path with all below it; empty: any
	Reason  string    `json:"reason"`
	Until   time.Time `json:"until"` // the first instant at which it no longer counts: midnight UTC after the day that is written
	File    string    `json:"file,omitempty"`
	Line    int       `json:"line,omitzero"`
}

// Applied is one restriction that nobody wrote. The plan lists it with the line that gives back what it takes.
type Applied struct {
	Service  string `json:"service"` // as written in Compose: a container of a task has its own
	Path     string `json:"path"`    // the field, as Stack.Origin takes it
	Value    string `json:"value"`
	GiveBack string `json:"giveBack"` // a line in the format of the stack's files
}
