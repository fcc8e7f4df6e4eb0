package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
)

// Payload is the JSON object that parameterizes an [Action]. It may hold secrets, so fmt hides it.
type Payload struct{ json.RawMessage }

// Format implements [fmt.Formatter].
func (Payload) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, stars) }

// Action is a kind of operation with a payload of type P. A feature supplies its handler.
type Action[P any] struct{ Kind OperationKind }

type declaredAction struct {
	operation
	payload reflect.Type
}

// actions is filled while the package variables are initialized.
var actions []declaredAction

// newAction declares an action. With stackScope, only Operation.Stack is authorized, so the handler
// must touch no other stack. validate may be nil.
func newAction[P any](kind OperationKind, least Role, scoped bool, validate func(Operation, P) error) Action[P] {
	a := Action[P]{Kind: kind}
	check := func(op Operation) error {
		payload, err := a.Payload(op)
		if err != nil || validate == nil {
			return err
		}
		return validate(op, payload)
	}
	actions = append(actions, declaredAction{operation{kind, least, scoped, validators{check}}, reflect.TypeFor[P]()})
	return a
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
