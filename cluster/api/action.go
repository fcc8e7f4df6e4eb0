package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
)

// Payload is the JSON object that parameterizes an [Action]. It may hold secrets, so fmt hides it.
type Payload struct{ json.RawMessage }

// Format implements [fmt.Formatter].
func (Payload) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, stars) }

// Action is a kind of operation with a payload of type P. Its declaration has its role, scope, validation and traits.
type Action[P any] struct{ Kind OperationKind }

// Trait is a property of an [Action]. An action without traits gets every check.
type Trait int

// The traits that a [Backend] acts on.
const (
	// KeepsDeployed skips the policy gate: the action may replace tasks, but only to keep what is deployed running.
	KeepsDeployed Trait = iota
	// FollowsGit deploys the release that Git wants, so its host paths are checked again.
	FollowsGit
	// RunsWhilePaused may be needed to finish a restore. The effects of other actions could be overwritten by the state
	// of a surviving node.
	RunsWhilePaused
	// RunsLocally is open to root without a leader, for the stacks that are listed for its node.
	RunsLocally
	// MovesTasks could leave files behind that tasks wrote to repository mounts, so their node reports them first.
	MovesTasks
	// RunsBesideOldNodes works while the leader waits for nodes to be upgraded: it ends a restore, or only gives up
	// a node or a token.
	RunsBesideOldNodes

	forceApproves  // Force is an approval, which needs cluster scope
	takesSource    // Scope may name a source
	takesStack     // Scope may also name a stack
	precedesTarget // the stack or service need not exist yet; the handler checks it
	runsCommand    // the service may be behind a profile
)

// noPayload is the payload type of the actions that use only the fields of [Operation].
type noPayload struct{}

type declaredAction struct {
	kind     OperationKind
	least    Role
	scoped   bool
	traits   []Trait
	payload  reflect.Type // nil for noPayload
	validate func(Operation) error
}

// actions is filled while the package variables are initialized.
var actions []declaredAction

// newAction declares an action. With stackScope, only Operation.Stack is authorized, so the handler
// must touch no other stack. validate may be nil.
func newAction[P any](
	kind OperationKind, least Role, scoped bool, validate func(Operation, P) error, traits ...Trait,
) Action[P] {
	a := declaredAction{kind: kind, least: least, scoped: scoped, traits: traits}
	if t := reflect.TypeFor[P](); t != reflect.TypeFor[noPayload]() {
		a.payload = t
	}
	a.validate = func(op Operation) (err error) {
		var payload P
		if a.payload != nil {
			err = op.Payload.decode(&payload)
		}
		if err != nil || validate == nil {
			return err
		}
		return validate(op, payload)
	}
	actions = append(actions, a)
	return Action[P]{Kind: kind}
}

// checkFields returns a validator that ignores the payload, and runs the checks in order.
func checkFields[P any](checks ...func(Operation) error) func(Operation, P) error {
	return func(op Operation, _ P) error {
		for _, check := range checks {
			if err := check(op); err != nil {
				return err
			}
		}
		return nil
	}
}

var onlyFields = checkFields[noPayload]

func (k OperationKind) definition() (declaredAction, error) {
	i := slices.IndexFunc(actions, func(a declaredAction) bool { return a.kind == k })
	if i < 0 {
		return declaredAction{}, Invalidf("unknown operation %q (valid operations: %v)",
			clip.Marked(string(k), 100), OperationKinds())
	}
	return actions[i], nil
}

// Has reports whether the action of this kind is declared with a trait. An unknown kind has none.
func (k OperationKind) Has(t Trait) bool {
	a, _ := k.definition()
	return slices.Contains(a.traits, t)
}

// With returns op with this kind and the payload.
//
//go:noinline
func (a Action[P]) With(op Operation, payload P) Operation {
	setPayload(&op, a.Kind, payload)
	return op
}

func setPayload(op *Operation, kind OperationKind, payload any) {
	data, err := json.Marshal(payload)
	if err != nil {
		panic(fmt.Sprintf("api: the payload of %s is not plain data: %v", kind, err))
	}
	op.Kind = kind
	op.Payload = Payload{data}
}

// Payload decodes the payload of op, rejecting unknown fields. A missing payload is the zero P.
//
//go:noinline
func (a Action[P]) Payload(op Operation) (payload P, err error) {
	err = op.Payload.decode(&payload)
	return payload, err
}

func (p Payload) decode(into any) error {
	if len(p.RawMessage) == 0 {
		return nil
	}
	return decode(io.NopCloser(bytes.NewReader(p.RawMessage)), maxBody, into)
}
