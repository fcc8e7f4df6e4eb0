// Package status has what the state means for users: verdicts, concerns, incidents and the explanations of reasons.
// Its packages are pure.
package status
