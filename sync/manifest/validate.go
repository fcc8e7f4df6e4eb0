package manifest

import (
	"fmt"
	"regexp"
)

// The length limits of names. A task's ID, stack/service.slot.generation, is used as a label value and a file name. A
// service's name is a DNS label.
const (
	MaxStackName   = 63
	MaxServiceName = 63
	MaxObjectName  = 200 // networks, external secrets, and volumes, whose names are directory names
)

var (
	stackNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`)
	namePattern      = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]*$`)
)

// Validate returns the inconsistencies of one stack in a fixed order: undefined references, duplicate ports and mounts,
// addresses outside their network, dependency cycles and invalid values. Each Problem has its position if Origins has
// it. All are errors, except for the warnings about shared host ports and about start-first on local data.
func Validate(s *Stack) []Problem {
	v := &validator{stack: s, networks: map[string]*Network{}, volumes: map[string]bool{}, secrets: map[string]bool{}}
	v.checkDeclarations()
	isDefined := map[string]bool{}
	for i := range s.Services {
		name := s.Services[i].Name
		if isDefined[name] {
			v.report("service-name", name, name, "service %.80q is defined twice; rename or remove one", name)
		}
		isDefined[name] = true
		v.checkService(&s.Services[i])
	}
	v.checkPorts()
	v.checkDependencyCycles()
	v.checkHooks()
	v.checkSizes()
	return v.problems
}

type validator struct {
	stack    *Stack
	networks map[string]*Network
	volumes  map[string]bool
	secrets  map[string]bool
	problems []Problem
}

func (v *validator) report(rule, service, path, format string, args ...any) {
	pos := v.stack.Origin(path)
	v.problems = append(v.problems, Problem{
		Severity: Error, Rule: rule, Stack: v.stack.Name, Service: service, File: pos.File, Line: pos.Line,
		Message: fmt.Sprintf(format, args...),
	})
}

func (v *validator) checkDeclarations() {
	s := v.stack
	if !stackNamePattern.MatchString(s.Name) || len(s.Name) > MaxStackName {
		v.report("stack-name", "", "",
			"invalid stack name %.80q; use at most %d lowercase letters, digits, - and _, "+
				"starting with a letter or digit",
			s.Name, MaxStackName)
	}
	for i := range s.Networks {
		n := &s.Networks[i]
		v.networks[n.Name] = n
		v.checkObjectName("network", "networks."+n.Key, n.Name)
		v.checkNetwork(n)
	}
	for _, vol := range s.Volumes {
		v.volumes[vol.Name] = true
		v.checkObjectName("volume", "volumes."+vol.Key, vol.Name)
	}
	for _, sec := range s.Secrets {
		v.secrets[sec.Name] = true
		if sec.External && sec.Name != s.Name+"/"+sec.Key {
			v.checkObjectName("secret", "secrets."+sec.Key, sec.Name)
		}
	}
}

// checkObjectName checks the real name of an object that is stored outside the stack. A slash or ".." in it could reach
// objects that the stack does not own.
func (v *validator) checkObjectName(kind, at, name string) {
	if !namePattern.MatchString(name) || len(name) > MaxObjectName {
		v.report("object-name", "", at,
			"%q is not a valid %s name; use at most %d letters, digits, ., - and _, starting with a letter or digit",
			name, kind, MaxObjectName)
	}
}

// maxObjectSize is the size limit of a service, and of a stack without its services, in bytes of the canonical form.
// Each must fit in one 256 KiB entry of the Raft log, along with values that are resolved later and the names of all
// services.
const maxObjectSize = 128 << 10

// MaxServiceSize is the size limit of a service in its canonical form, in bytes.
const MaxServiceSize = maxObjectSize

func (v *validator) checkSizes() {
	const wayOut = "move long values into repository files and mount them as configs"
	rest := *v.stack
	rest.Services = nil
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		if n := len(Canonical(s)); n > maxObjectSize {
			v.report("limit", s.Name, s.Name,
				"the service definition has %d bytes, more than the limit of %s; %s", n, Bytes(maxObjectSize), wayOut)
		}
	}
	if n := len(Canonical(&rest)); n > maxObjectSize {
		v.report("limit", "", "", "the stack definition has %d bytes without its services, more than the limit of %s; %s",
			n, Bytes(maxObjectSize), wayOut)
	}
}
