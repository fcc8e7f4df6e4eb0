package manifest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Seccomp is a parsed seccomp profile from a repository. It selects the system calls that a container may make.
type Seccomp struct {
	defaultAction   string
	defaultErrnoRet *uint
	architectures   []string
	archMap         []seccompArch
	flags           []string
	rules           []seccompRule
}

type seccompArch struct {
	Architecture     string   `json:"architecture"`
	SubArchitectures []string `json:"subArchitectures"`
}

type seccompRule struct {
	Name     string           `json:"name"` // older profiles have one name per rule
	Names    []string         `json:"names"`
	Action   string           `json:"action"`
	ErrnoRet *uint            `json:"errnoRet"`
	Args     []SeccompArg     `json:"args"`
	Comment  string           `json:"comment"`
	Includes seccompCondition `json:"includes"`
	Excludes seccompCondition `json:"excludes"`
}

// seccompCondition is the condition of a rule. Includes requires all of its parts, and Excludes any.
type seccompCondition struct {
	Caps      []string      `json:"caps"`
	Arches    []string      `json:"arches"`
	MinKernel kernelVersion `json:"minKernel"`
}

// kernelVersion is the first two numbers of a kernel release. Zero means no requirement.
type kernelVersion [2]int

// UnmarshalJSON parses a version such as "4.8".
func (k *kernelVersion) UnmarshalJSON(data []byte) error {
	var text string
	if err := json.Unmarshal(data, &text); err != nil || text == "" {
		return err
	}
	v, rest, ok := parseKernel(text)
	if !ok || rest != "" || v == (kernelVersion{}) {
		return fmt.Errorf("minKernel: %q is not a version such as 4.8", text)
	}
	*k = v
	return nil
}

// parseKernel parses the first two numbers of a release such as 6.1.0-18-amd64.
func parseKernel(release string) (v kernelVersion, rest string, ok bool) {
	rest = release
	for i := range v {
		n := len(rest) - len(strings.TrimLeft(rest, "0123456789"))
		var err error
		if v[i], err = strconv.Atoi(rest[:n]); err != nil {
			return kernelVersion{}, release, false
		}
		rest = rest[n:]
		if i == 0 {
			if rest, ok = strings.CutPrefix(rest, "."); !ok {
				return kernelVersion{}, release, false
			}
		}
	}
	return v, rest, true
}

func (k kernelVersion) isAtMost(have kernelVersion) bool { return slices.Compare(k[:], have[:]) <= 0 }

// SeccompArg is a rule's condition on an argument of a system call, as in the OCI runtime specification.
type SeccompArg struct {
	Index    uint   `json:"index"` // 0 to 5
	Value    uint64 `json:"value"`
	ValueTwo uint64 `json:"valueTwo"`
	Op       string `json:"op"`
}

// SeccompMachine describes where a profile is applied. Its rules may depend on these values.
type SeccompMachine struct {
	Arch   string   // as in GOARCH
	Kernel string   // the kernel's release
	Caps   []string // the container's capabilities (the bounding set), with CAP_
}

// SeccompFilter is a profile for one container on one machine. The fields follow the OCI runtime specification.
type SeccompFilter struct {
	DefaultAction   string
	DefaultErrnoRet *uint
	Architectures   []string
	Flags           []string
	Rules           []SeccompCalls
}

// SeccompCalls is the action for a set of system calls.
type SeccompCalls struct {
	Names    []string
	Action   string
	ErrnoRet *uint
	Args     []SeccompArg
}

// seccompArches has two names for each GOARCH: the one in includes and excludes, and the one in archMap.
var seccompArches = map[string][2]string{
	"386":      {"x86", "SCMP_ARCH_X86"},
	"amd64":    {"amd64", "SCMP_ARCH_X86_64"},
	"arm":      {"arm", "SCMP_ARCH_ARM"},
	"arm64":    {"arm64", "SCMP_ARCH_AARCH64"},
	"loong64":  {"loong64", "SCMP_ARCH_LOONGARCH64"},
	"mips64le": {"mipsel64", "SCMP_ARCH_MIPSEL64"},
	"mipsle":   {"mipsel", "SCMP_ARCH_MIPSEL"},
	"ppc64le":  {"ppc64le", "SCMP_ARCH_PPC64LE"},
	"riscv64":  {"riscv64", "SCMP_ARCH_RISCV64"},
	"s390x":    {"s390x", "SCMP_ARCH_S390X"},
}

const (
	seccompAllow = "SCMP_ACT_ALLOW"
	seccompLog   = "SCMP_ACT_LOG" // allows and logs
	maxErrno     = 4095           // the kernel's limit
)

// AllowsByDefault reports whether a container may make the system calls that the profile does not name. Such a profile
// blocks only the calls that its author knew of.
func (s *Seccomp) AllowsByDefault() bool {
	return s.defaultAction == seccompAllow || s.defaultAction == seccompLog
}

// Filter selects the rules that apply on a machine.
func (s *Seccomp) Filter(on SeccompMachine) SeccompFilter {
	f := SeccompFilter{
		DefaultAction: s.defaultAction, DefaultErrnoRet: s.defaultErrnoRet, Architectures: s.architectures,
		Flags: s.flags,
	}
	names := seccompArches[on.Arch]
	for _, m := range s.archMap {
		if m.Architecture == names[1] {
			f.Architectures = append([]string{m.Architecture}, m.SubArchitectures...)
			break
		}
	}
	kernel, _, _ := parseKernel(on.Kernel)
	has := func(name string) bool { return slices.Contains(on.Caps, name) }
	for _, c := range s.rules {
		in, ex := c.Includes, c.Excludes
		switch {
		case slices.Contains(ex.Arches, names[0]), slices.ContainsFunc(ex.Caps, has),
			ex.MinKernel != kernelVersion{} && ex.MinKernel.isAtMost(kernel):
		case len(in.Arches) > 0 && !slices.Contains(in.Arches, names[0]), !in.MinKernel.isAtMost(kernel):
		case slices.ContainsFunc(in.Caps, func(name string) bool { return !has(name) }):
		default:
			f.Rules = append(f.Rules, SeccompCalls{Names: c.Names, Action: c.Action, ErrnoRet: c.ErrnoRet, Args: c.Args})
		}
	}
	return f
}

// The resolved forms of security_opt for a profile from the repository. They carry the default action, which policy
// needs, and are followed by the digest of the profile's blob.
const (
	SeccompDenies = "seccomp=deny-by-default@"
	SeccompAllows = "seccomp=allow-by-default@"
)

// Option returns the profile as an element of [Container.SecurityOpt]. digest is that of the profile's bytes.
func (s *Seccomp) Option(digest string) string {
	if s.AllowsByDefault() {
		return SeccompAllows + digest
	}
	return SeccompDenies + digest
}

// SeccompDigest returns the digest of the container's own seccomp profile, or "".
func (c *Container) SeccompDigest() string {
	for _, o := range c.SecurityOpt {
		for _, prefix := range []string{SeccompDenies, SeccompAllows} {
			if digest, ok := strings.CutPrefix(o, prefix); ok {
				return digest
			}
		}
	}
	return ""
}
