package plan

import (
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file connects failovers with the conflict table.

func init() { volumes.DeclareClaims(claims) }

// claims returns a claim for each failover that has not put its copy in place, unless the node with the copy is lost.
func claims(v *state.View) (all []volumes.Claim) {
	for id, e := range Standbys.All(v) {
		if s := &e.Value; (s.Phase == Preparing || s.Phase == Installing) && !nodes.IsLost(v, s.To) {
			all = append(all, volumes.Claim{
				Action: volumes.VolumeFailover, ID: id, Volumes: s.copies(), IsStuck: s.Progress(v).Error != "",
			})
		}
	}
	return all
}

// copies returns the volumes on both nodes.
func (s *Standby) copies() []state.Volume { return append(s.Volumes.On(s.To), s.Volumes...) }
