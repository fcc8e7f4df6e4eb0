package state

import "github.com/gitopsd/gitopsd/sync/manifest"

// VariableListings are the sets of stored variables without their sealed values, by the name of their secret.
const VariableListings Records[manifest.VariableSet] = "variables"

func init() { Declare(VariableListings) }
