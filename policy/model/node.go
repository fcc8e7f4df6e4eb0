package model

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// NodeMount is a host path that a node is about to mount.
type NodeMount struct {
	Stack         *manifest.Stack
	Service       *manifest.Service
	Source        string
	Written, Real string // as reviewed, and without symbolic links
	ReadOnly      bool
	// Now decides which exemptions count. It is zero for a deployed service, which is healed after they have expired.
	Now time.Time
	// Resolve returns a path of the node without symbolic links.
	Resolve func(string) string
}

// NodeRules are the parts of a policy that need the image or the running container.
type NodeRules struct {
	Signatures []SignatureRule        `json:"signatures,omitempty"`
	Scan       *ScanRule              `json:"scan,omitempty"`
	Programs   map[string]ProgramRule `json:"programs,omitempty"` // by STACK/SERVICE
}

// IsZero reports whether there are no rules.
func (r NodeRules) IsZero() bool {
	return len(r.Signatures) == 0 && r.Scan == nil && len(r.Programs) == 0
}

// SignatureRule says who must have signed some images.
type SignatureRule struct {
	Images   []string `json:"images,omitempty"` // repositories, or prefixes that end in /*; empty means all
	Stacks   []string `json:"stacks,omitempty"` // empty means all
	Signers  []Signer `json:"signers,omitempty"`
	Unsigned bool     `json:"unsigned,omitempty"` // no signature is needed
}

// Signer is a public key, or the identity in the certificate of a keyless signature.
type Signer struct {
	Key             string `json:"key,omitempty"` // PEM
	Issuer          string `json:"issuer,omitempty"`
	Identity        string `json:"identity,omitempty"`    // a regular expression for the whole identity
	TrustedRoot     string `json:"trustedRoot,omitempty"` // JSON; empty means Sigstore's public one
	TransparencyLog bool   `json:"transparencyLog,omitempty"`
}

// SignatureRuleFor returns the first rule that matches a stack and the full name of a repository.
func (r NodeRules) SignatureRuleFor(stack, repository string) (SignatureRule, bool) {
	covers := func(pattern string) bool {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		return pattern == repository || isPrefix && strings.HasPrefix(repository, prefix)
	}
	for _, rule := range r.Signatures {
		isOfStack := len(rule.Stacks) == 0 || slices.Contains(rule.Stacks, stack)
		if isOfStack && (len(rule.Images) == 0 || slices.ContainsFunc(rule.Images, covers)) {
			return rule, true
		}
	}
	return SignatureRule{}, false
}

// ScanRule configures vulnerability scans.
type ScanRule struct {
	Scanner    string            `json:"scanner"` // grype or trivy
	Interval   manifest.Duration `json:"interval"`
	Offline    bool              `json:"offline,omitempty"` // the scanner downloads no database
	Report     string            `json:"report"`            // the lowest severity that is kept
	Block      string            `json:"block,omitempty"`   // the lowest severity that keeps a task from starting
	Exemptions []Exemption       `json:"exemptions,omitempty"`
}

// IsExempt reports whether an exemption covers a vulnerability in a stack at a time.
func (s *ScanRule) IsExempt(id, stack string, now time.Time) bool {
	return slices.ContainsFunc(s.Exemptions, func(e Exemption) bool {
		return e.Rule == id && (e.Stack == "" || e.Stack == stack) && now.Before(e.Until)
	})
}

// ProgramRule lists the programs that a service may run.
type ProgramRule struct {
	Action   string   `json:"action"`
	Programs []string `json:"programs,omitempty"` // paths, with the wildcards of [path.Match]
}

// Allows reports whether a program, named as it was passed to the kernel, is listed.
func (r ProgramRule) Allows(program string) bool {
	program = path.Clean(program)
	return slices.ContainsFunc(r.Programs, func(pattern string) bool {
		ok, _ := path.Match(pattern, program) // validated when it was read
		return ok
	})
}
