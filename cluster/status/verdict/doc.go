// Package verdict derives the state of each stack, its cause and its next step. Commands, notifications, pull requests,
// metrics and the web UI only format the result. It is pure.
//
// Three tables have the rules, and in each the first that applies decides: endRules for how far a stack is,
// reasonRules for what is wrong with it, and stepRules for what to do about a failed update. Package api exports the
// types under their released names.
package verdict

// The reasons that the rules know, apart from those of package reconcile.
const (
	RuleVariableUnset = "variable-unset"
)
