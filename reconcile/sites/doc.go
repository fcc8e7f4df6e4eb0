// Package sites decides when the sites that package discovery finds are requested, and grades their answers.
//
// [Checker] keeps the records of [state.Sites], and package answers decides what follows from them. [Needs] limits
// the stacks that a failure may be blamed on.
package sites
