package state

import "github.com/gitopsd/gitopsd/reconcile/catalog"

// Traits are the properties of a reason ID.
type Traits = catalog.Row

// Fault says what is to blame for a reason.
type Fault = catalog.Fault

// Resolver says who or what ends a wait.
type Resolver = catalog.Resolver

// ReasonClass is a set of rules that apply to a reason.
type ReasonClass = catalog.Class

// The faults, resolvers and classes that package catalog describes.
const (
	NoFault       = catalog.NoFault
	FaultChange   = catalog.FaultChange
	FaultCluster  = catalog.FaultCluster
	FaultOutside  = catalog.FaultOutside
	FaultUnknown  = catalog.FaultUnknown
	ByItself      = catalog.ByItself
	ByApproval    = catalog.ByApproval
	ByOperator    = catalog.ByOperator
	ByCommit      = catalog.ByCommit
	ClassPublic   = catalog.ClassPublic
	ClassWaiting  = catalog.ClassWaiting
	ClassResumes  = catalog.ClassResumes
	ClassNode     = catalog.ClassNode
	ClassGate     = catalog.ClassGate
	ClassUnplaced = catalog.ClassUnplaced
	ClassData     = catalog.ClassData
	ClassRefusal  = catalog.ClassRefusal
	ClassCrash    = catalog.ClassCrash
	ClassSymptom  = catalog.ClassSymptom
	ClassNoAnswer = catalog.ClassNoAnswer
	ClassStep     = catalog.ClassStep
	ClassNodeDown = catalog.ClassNodeDown
	ClassFails    = catalog.ClassFails
	ClassHold     = catalog.ClassHold
)

// TraitsOf returns the traits of a reason ID. They are zero for an unknown one.
func TraitsOf(id string) Traits { return catalog.Lookup(id) }

// ReasonsWithTraits returns the sorted IDs that have traits.
func ReasonsWithTraits() []string { return catalog.IDs() }

// Is reports whether the reason belongs to one of the classes.
func (r Reason) Is(classes ReasonClass) bool { return r.ID != "" && TraitsOf(r.ID).Is(classes) }
