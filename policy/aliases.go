package policy

import "github.com/gitopsd/gitopsd/policy/model"

// These types are declared in a package that does not link the Rego engine.
type (
	// Level says what a finding does to a stack.
	Level = model.Level
	// Overview describes a policy for people.
	Overview = model.Overview
	// Rule describes one rule.
	Rule = model.Rule
	// Exemption lets one stack break one rule for a time.
	Exemption = model.Exemption
	// Applied is one restriction that nobody wrote.
	Applied = model.Applied
	// NodeMount is a host path that a node is about to mount.
	NodeMount = model.NodeMount
	// NodeRules are the parts of a policy that need the image or the running container.
	NodeRules = model.NodeRules
	// SignatureRule says who must have signed some images.
	SignatureRule = model.SignatureRule
	// Signer is a public key, or the identity in the certificate of a keyless signature.
	Signer = model.Signer
	// ScanRule configures vulnerability scans.
	ScanRule = model.ScanRule
	// ProgramRule lists the programs that a service may run.
	ProgramRule = model.ProgramRule
)
