package standbystatus

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports a failover that is decided, but cannot put its copy in place. It ends when the volumes leave To.

func isStalled(v *state.View, s *volumes.Standby) bool {
	return s.Phase == volumes.StandbyInstalling && (nodes.IsLost(v, s.To) || s.Progress(v).Error != "")
}

// stuckTime is how long a failover may keep its services stopped before that is critical.
const stuckTime = 40 * time.Second

// escalate makes the notice of a failover critical that has held its services for too long.
func escalate(s *volumes.Standby, n api.Notice, now plan.Now) api.Notice {
	isHolding := s.Phase == volumes.StandbyInstalling || s.Phase == volumes.StandbyPreparing && !s.Failover.FromLost
	if !isHolding || n.ID != catalog.StandbyFailingOver || n.Severity == api.SeverityCritical || now.Log.Sub(s.Since) < stuckTime {
		return n
	}
	n.Severity = api.SeverityCritical
	n.Message += ", and has been stopped for over " + stuckTime.String()
	n.Action = "check both nodes; it starts where it was if this step takes " + failover.PrepareTimeout.String()
	if s.Phase == volumes.StandbyInstalling {
		n.Action = "check the new node, or give up the copy with " + forgetCommands(s.Volumes.On(s.To))
	}
	return n
}

func stalledNotice(v *state.View, s *volumes.Standby) api.Notice {
	to, cause := v.NodeName(s.To), s.Progress(v).Error
	action := "fix that on " + to
	if nodes.IsLost(v, s.To) {
		cause, action = "it is unreachable", "bring "+to+" back"
		if volumes.HasSnapshot(v, state.ServiceKey(s.Stack, s.Service)) {
			action += ", or restore a backup with `gitopsctl volume restore " + s.Stack + " --node-lost`"
		}
	}
	n := noticef(catalog.StandbyFailingOver, action+", or give up the copy with "+forgetCommands(s.Volumes.On(s.To)),
		"%s is stopped, because %s cannot put its standby copy in place: %s; the old data is still on %s",
		s.Name(), to, cause, v.NodeName(s.From()))
	n.Severity = api.SeverityCritical
	return n
}

func forgetCommands(vols []state.Volume) string {
	var commands []string
	for _, vol := range vols {
		commands = append(commands, "`gitopsctl volume forget "+manifest.ShellWord(volumes.Key(vol))+" --force`")
	}
	return strings.Join(commands, " and ")
}
