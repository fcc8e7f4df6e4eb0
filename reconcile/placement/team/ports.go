package team

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// NarrowPorts returns a stack that publishes each static port of a Nomad job only for the protocols that the source may
// use, and a notice for each protocol that it has dropped. A job cannot choose: its ports are both TCP and UDP. The
// argument is not modified.
func (l Limits) NarrowPorts(st manifest.Stack) (_ manifest.Stack, notices []manifest.Problem) {
	for i := 0; st.Format == "nomad" && i < len(st.Services); i++ {
		svc, before := st.Services[i], len(notices)
		kept := slices.DeleteFunc(slices.Clone(svc.Ports), func(p manifest.Port) bool {
			twin := slices.IndexFunc(svc.Ports, func(o manifest.Port) bool { return o.Published == p.Published && l.allowsPort(o) })
			if twin < 0 || l.allowsPort(p) {
				return false
			}
			pos := st.Origin(svc.Name + ".ports")
			notices = append(notices, manifest.Problem{
				Severity: manifest.Notice, Rule: RuleProtocol, Stack: st.Name, Service: svc.Name, File: pos.File, Line: pos.Line,
				Message: fmt.Sprintf("port %d is published for %s only; if it needs %s too, have %[1]d/%[3]s listed under "+
					"the source's ports in the policy source", p.Published, svc.Ports[twin].Proto(), p.Proto()),
			})
			return true
		})
		if len(notices) > before {
			st.Services = slices.Clone(st.Services)
			st.Services[i].Ports = kept
		}
	}
	return st, notices
}
