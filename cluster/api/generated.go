package api

import (
	"regexp"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The values that Helm charts generate. The stack is in the payload, because it need not exist.
var (
	// ListGenerated lists generated values. It returns none of them.
	ListGenerated = newEndpoint[StackQuery, []GeneratedValue]("GET /v1/values/generated", RoleAdmin, clusterScope,
		"List the values that charts have generated")
	// ShowGenerated returns one value in Result.Secret, encoded as base64, and records that.
	ShowGenerated = newAction("generated.show", RoleAdmin, clusterScope, validateGenerated(true, false))
	// SetGenerated replaces one value, or supplies it before the chart generates it.
	SetGenerated = newAction("generated.set", RoleAdmin, clusterScope, validateGenerated(true, true))
	// ResetGenerated has the chart generate values again.
	ResetGenerated = newAction("generated.reset", RoleAdmin, clusterScope, validateGenerated(false, false))

	// NodeGenerated serves a node that backs up or restores volumes.
	NodeGenerated = newEndpoint[GeneratedStep, GeneratedStepResult]("POST /v1/node/generated", roleNode, clusterScope,
		"Save or restore the generated values that belong to a snapshot")
)

// ReasonGeneratedExpiry is the reason of the concern about a generated certificate near its end.
const ReasonGeneratedExpiry = catalog.GeneratedCertificateExpiring

// The states of a [GeneratedValue].
const (
	GeneratedInUse   = "generated"
	GeneratedSet     = "set"     // by an administrator
	GeneratedPending = "pending" // a change waits for the next rendering
	GeneratedUnused  = "unused"  // it was set, but no chart generates it
	GeneratedKept    = "kept"    // its release or stack is no longer in Git
)

// GeneratedValue describes one key of a Secret.
type GeneratedValue struct {
	Stack   string    `json:"stack"`
	Release string    `json:"release,omitempty"` // NAMESPACE/NAME
	Secret  string    `json:"secret"`            // NAMESPACE/NAME; a value that is not in use yet may lack the namespace
	Key     string    `json:"key"`
	State   string    `json:"state"`
	Expires time.Time `json:"expires,omitzero"` // of a certificate
}

// GeneratedKeys selects keys of a Secret.
type GeneratedKeys struct {
	Source string   `json:"source,omitempty"` // default: that of the stack, or else the only one
	Stack  string   `json:"stack"`
	Secret string   `json:"secret"` // NAME or NAMESPACE/NAME
	Keys   []string `json:"keys"`
	Value  []byte   `json:"value,omitempty"` // only to set one
}

// GeneratedStep is a node's request for one part of a volume operation.
type GeneratedStep struct {
	Operation string `json:"operation"`
	Part      int    `json:"part"`
	// Before a restore, these describe the snapshot and hold the values that were saved with it.
	Snapshot *Snapshot `json:"snapshot,omitempty"`
	Values   []byte    `json:"values,omitempty"`
}

// GeneratedStepResult is the response to a [GeneratedStep].
type GeneratedStepResult struct {
	Values  []byte `json:"values,omitempty"` // to save with a snapshot
	Warning string `json:"warning,omitempty"`
	Index   uint64 `json:"index"` // of the log after the step
}

var (
	generatedSecretName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z0-9][a-z0-9-]{0,62}/)?[A-Za-z0-9][\w.:-]{0,252}$`)
	})
	generatedKeyName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[\w.-]{1,253}$`)
	})
)

// maxGenerated leaves room for the copies of a value in its stack's memory.
const maxGenerated = manifest.MaxSecret / 8

func validateGenerated(isOneKey, hasValue bool) func(Operation, GeneratedKeys) error {
	return func(_ Operation, in GeneratedKeys) error {
		switch {
		case in.Stack == "" || len(in.Keys) == 0 || isOneKey && len(in.Keys) > 1:
			return Invalidf("name a stack, a Secret and a key")
		case !generatedSecretName().MatchString(in.Secret):
			return Invalidf("invalid name of a Secret; write NAME or NAMESPACE/NAME")
		case hasValue != (len(in.Value) > 0) || len(in.Value) > maxGenerated:
			return Invalidf("only setting takes a value, of 1 to %d bytes", maxGenerated)
		}
		for _, key := range in.Keys {
			if !generatedKeyName().MatchString(key) { // not quoted: it may be a value
				return Invalidf("invalid key; use letters, digits, -, _ and ., and pass a value on standard input")
			}
		}
		return validateVariableScope(manifest.VariableScope{Source: in.Source, Stack: in.Stack})
	}
}
