package extension

import "github.com/gitopsd/gitopsd/sync/manifest"

// Binpack is the placement that fills one node at a time.
const Binpack = "binpack"

// Placement is the placement of the services that set none.
type Placement struct{ Pack, Rebalance bool }

// applyPlacement applies the priority and placement of a service, with the defaults of gitops.yaml.
func (c *Converter) applyPlacement(s *manifest.Service, x *Service) {
	p := &s.Placement
	p.Priority, p.Preempt = x.Priority, x.Preempt
	p.Pack, p.Rebalance = c.defaults.Placement.Pack, c.defaults.Placement.Rebalance
	if x.Placement != "" {
		p.Pack = x.Placement == Binpack
	}
	whyFixed := ""
	switch {
	case s.Mode == manifest.Global || s.Mode == manifest.GlobalJob:
		whyFixed, p.Pack = "a global service runs on every node", false
		if x.Placement != "" {
			c.Notice(s.Name, Key+".placement", "placement has no effect: %s", whyFixed)
		}
	case s.Job():
		whyFixed = "job tasks are never moved"
	case s.Exclusive:
		whyFixed = "exclusive tasks are never moved"
	case p.Pack:
		whyFixed = "it conflicts with placement: binpack"
	}
	if x.Rebalance != nil {
		if p.Rebalance = *x.Rebalance; p.Rebalance && whyFixed != "" {
			c.Notice(s.Name, Key+".rebalance", "rebalance has no effect: %s", whyFixed)
		}
	}
	p.Rebalance = p.Rebalance && whyFixed == ""
}
