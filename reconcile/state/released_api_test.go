package state_test

import "github.com/gitopsd/gitopsd/reconcile/state"

func is[T any](T) {}

func isComparable[T comparable]() {}

func isString[T ~string]() {}

func isUint[T ~uint]() {}

// These released types are aliases, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _(traits state.Traits) {
	isString[state.Fault]()
	isString[state.Resolver]()
	isUint[state.ReasonClass]()
	isComparable[state.Traits]()
	is[state.Fault](traits.Fault)
	is[state.Resolver](traits.EndedBy)
	is[state.ReasonClass](traits.Class)
	is[func(state.ReasonClass) bool](traits.Is)
	is[func(string) string](traits.Next)
}
