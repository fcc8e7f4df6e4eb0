package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// findDuplicateNames returns an error for each stack whose name is not unique.
func (l *Loader) findDuplicateNames(all []*Rendering) map[*Rendering]manifest.Problem {
	byName := map[string][]*Rendering{}
	for _, r := range all {
		byName[r.Found.Name] = append(byName[r.Found.Name], r)
	}
	out := map[*Rendering]manifest.Problem{}
	for name, same := range byName {
		if len(same) < 2 {
			continue
		}
		badPath, hasBadPath := findPathError(same)
		for i, r := range same {
			if hasBadPath { // discovery found the directory that the entry meant
				out[r] = badPath
				continue
			}
			if isListed(r) {
				secondName := SecondName(name, r.listing.Node, map[string]bool{})
				out[r] = l.repeatedName(r, same[(i+1)%len(same)], secondName)
				continue
			}
			other := same[(i+1)%len(same)].NamePos
			where := other.File
			if other.Line > 0 {
				where += fmt.Sprintf(":%d", other.Line)
			}
			out[r] = problemAt(manifest.Error, "stack-name-twice", name, r.NamePos,
				"stack name %q is also used by %s, so neither stack is rendered; "+
					"set a different top-level name in one of them", name, where)
		}
	}
	return out
}

// findPathError returns the first error about the path of an entry in gitops.yaml.
func findPathError(all []*Rendering) (manifest.Problem, bool) {
	for _, r := range all {
		for _, p := range r.Problems {
			if p.Rule == stackPathRule {
				return p, true
			}
		}
	}
	return manifest.Problem{}, false
}

type portKey struct {
	port  uint16
	proto string
}

// publisher is a stack that publishes a port.
type publisher struct {
	stack     *manifest.Stack
	service   string   // the first service that publishes it
	addresses []string // of the host; an empty one means all
}

// checkSharedPorts warns about stacks that publish the same port.
func checkSharedPorts(b *manifest.Bundle) []manifest.Problem {
	var out []manifest.Problem
	for k, all := range findPublishers(b) {
		for i, p := range all {
			for n := 1; n < len(all) && k.port != 0; n++ {
				if other := all[(i+n)%len(all)]; canMeet(p.stack, other.stack) && addressesOverlap(p.addresses, other.addresses) {
					pos := p.stack.Origin(p.service + ".ports")
					out = append(out, problemAt(manifest.Warn, "port-shared", p.stack.Name, pos,
						"port %d/%s is also published by stack %s, so the two cannot run on the same machine; "+
							"use different ports", k.port, k.proto, other.stack.Name))
					break
				}
			}
		}
	}
	return out
}

// canMeet reports whether two stacks may have ports and data in common. Those of different machines do not.
func canMeet(a, b *manifest.Stack) bool { return manifest.CanSee(a.Machine(), b.Machine(), false) }

func findPublishers(b *manifest.Bundle) map[portKey][]publisher {
	ports := map[portKey][]publisher{}
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for j := range s.Services {
			for _, p := range s.Services[j].Ports {
				k := portKey{p.Published, p.Proto()}
				if n := len(ports[k]); n == 0 || ports[k][n-1].stack != s {
					ports[k] = append(ports[k], publisher{stack: s, service: s.Services[j].Name})
				}
				last := &ports[k][len(ports[k])-1]
				last.addresses = append(last.addresses, strings.TrimPrefix(p.HostIP, "0.0.0.0"))
			}
		}
	}
	return ports
}

func addressesOverlap(a, b []string) bool {
	return slices.Contains(a, "") || slices.Contains(b, "") ||
		slices.ContainsFunc(a, func(ip string) bool { return slices.Contains(b, ip) })
}

// checkSharedVolumes warns about stacks that each declare the same volume as their own. They share its data, and it
// is kept while one of them uses it.
func checkSharedVolumes(b *manifest.Bundle) []manifest.Problem {
	owners := map[string][]*manifest.Stack{}
	for i := range b.Stacks {
		for _, v := range b.Stacks[i].Volumes {
			if v.Own() {
				owners[v.Name] = append(owners[v.Name], &b.Stacks[i])
			}
		}
	}
	var out []manifest.Problem
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for _, v := range s.Volumes {
			other := slices.IndexFunc(owners[v.Name], func(o *manifest.Stack) bool { return o != s && canMeet(s, o) })
			if v.Own() && other >= 0 {
				advice := "set external: true in the stack that does not own it"
				if len(s.Claims) > 0 {
					advice = "to separate them, give the claims different names or namespaces"
				}
				out = append(out, problemAt(manifest.Warn, "volume-shared", s.Name, s.Origin("volumes."+v.Key),
					"volume %s is also declared by stack %s, so both use the same data; %s",
					v.Name, owners[v.Name][other].Name, advice))
			}
		}
	}
	return out
}

func problemAt(
	level manifest.Severity, rule, stack string, pos manifest.Pos, format string, args ...any,
) manifest.Problem {
	return manifest.Problem{
		Severity: level, Rule: rule, Stack: stack, File: pos.File, Line: pos.Line, Message: fmt.Sprintf(format, args...),
	}
}
