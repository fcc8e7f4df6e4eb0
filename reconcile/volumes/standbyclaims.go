package volumes

import (
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// failoverClaims returns a claim for each failover that has not put its copy in place, unless the node with the copy is lost.
func failoverClaims(v *state.View) (all []Claim) {
	for id, e := range Standbys.All(v) {
		if s := &e.Value; (s.Phase == StandbyPreparing || s.Phase == StandbyInstalling) && !nodes.IsLost(v, s.To) {
			all = append(all, Claim{
				Action: VolumeFailover, ID: id, Volumes: s.Copies(), IsStuck: s.Progress(v).Error != "",
			})
		}
	}
	return all
}

// Copies returns the volumes on both nodes.
func (s *Standby) Copies() []state.Volume { return append(s.Volumes.On(s.To), s.Volumes...) }
