package plan

import (
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file connects failovers with the conflict table.

func init() { reconcile.DeclareClaims(claims) }

// claims returns a claim for each failover that has not put its copy in place, unless the node with the copy is lost.
func claims(v *state.View) (all []reconcile.Claim) {
	for id, e := range Standbys.All(v) {
		if s := &e.Value; (s.Phase == Preparing || s.Phase == Installing) && !reconcile.IsNodeLost(v, s.To) {
			all = append(all, reconcile.Claim{
				Action: reconcile.VolumeFailover, ID: id, Volumes: s.copies(), IsStuck: s.Progress(v).Error != "",
			})
		}
	}
	return all
}

// copies returns the volumes on both nodes.
func (s *Standby) copies() []state.Volume { return append(s.Volumes.On(s.To), s.Volumes...) }
