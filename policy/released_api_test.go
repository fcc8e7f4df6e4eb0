package policy_test

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

// These released types are aliases, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _(e *policy.Engine, text string, texts []string, now time.Time, levels map[string]policy.Level, exemptions []policy.Exemption) {
	const _ = policy.Enforce + policy.Advise + policy.Off + policy.Level("")
	_ = policy.Overview{Level: policy.Off, Sets: levels, Rules: []policy.Rule{}, Exemptions: exemptions, Lifts: text}
	_ = policy.Rule{ID: text, Set: text, Title: text, Reason: text, WayOut: text, File: text}
	_ = policy.Applied{Service: text, Path: text, Value: text, GiveBack: text}
	_ = policy.Exemption{
		Rule: text, Source: text, Stack: text, Service: text, Path: text, Reason: text, Until: now, File: text, Line: len(text),
	}
	_ = policy.NodeMount{
		Stack: &manifest.Stack{}, Service: &manifest.Service{}, Source: text, Written: text, Real: text, ReadOnly: true,
		Now: now, Resolve: func(string) string { return text },
	}
	_ = policy.Signer{Key: text, Issuer: text, Identity: text, TrustedRoot: text, TransparencyLog: true}
	signature := policy.SignatureRule{Images: texts, Stacks: texts, Signers: []policy.Signer{}, Unsigned: true}
	scan := &policy.ScanRule{
		Scanner: text, Interval: manifest.Duration(0), Offline: true, Report: text, Block: text, Exemptions: exemptions,
	}
	program := policy.ProgramRule{Action: text, Programs: texts}
	rules := policy.NodeRules{Signatures: []policy.SignatureRule{signature}, Scan: scan, Programs: map[string]policy.ProgramRule{}}
	isComparable[policy.Applied]()
	isComparable[policy.Signer]()
	isComparable[policy.Rule]()
	isComparable[policy.Exemption]()

	is[func() bool](rules.IsZero)
	is[func(string, string) (policy.SignatureRule, bool)](rules.SignatureRuleFor)
	is[func(string, string, time.Time) bool](scan.IsExempt)
	is[func(string) bool](program.Allows)

	_ = policy.Grant{Mounts: exemptions}
	_ = policy.Options{Level: policy.Off}
	_ = policy.Verdict{Level: policy.Off}
	is[policy.Source](policy.Proposal{}.Source)
	_ = policy.Source{Scope: policy.Scope{Level: policy.Off, Sets: levels}, Exemptions: exemptions, Node: rules}
	is[func(context.Context, policy.NodeMount, policy.Grant) error](e.CheckMount)
	is[func(*manifest.Stack) policy.Level](e.Level)
	is[func() policy.NodeRules](e.NodeRules)
	is[func() policy.Overview](e.Overview)
	is[func() []policy.Rule](e.Rules)
	is[func(manifest.Stack, policy.Defaults) (manifest.Stack, []policy.Applied)](policy.Harden)
	is[func(string) (policy.Level, error)](policy.ParseLevel)
}
