package plan

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports a failover that is decided, but cannot put its copy in place. It ends when the volumes leave To.

func (s *Standby) isStalled(v *state.View) bool {
	return s.Phase == Installing && (nodes.IsLost(v, s.To) || s.Progress(v).Error != "")
}

// stuckTime is how long a failover may keep its services stopped before that is critical.
const stuckTime = 40 * time.Second

// escalate makes the notice of a failover critical that has held its services for too long.
func (s *Standby) escalate(n api.Notice, now plan.Now) api.Notice {
	isHolding := s.Phase == Installing || s.Phase == Preparing && !s.Failover.FromLost
	if !isHolding || n.ID != catalog.StandbyFailingOver || n.Severity == api.SeverityCritical || now.Log.Sub(s.Since) < stuckTime {
		return n
	}
	n.Severity = api.SeverityCritical
	n.Message += ", and has been stopped for over " + stuckTime.String()
	n.Action = "check both nodes; it starts where it was if this step takes " + prepareTimeout.String()
	if s.Phase == Installing {
		n.Action = "check the new node, or give up the copy with " + forgetCommands(s.Volumes.On(s.To))
	}
	return n
}

func (s *Standby) stalledNotice(v *state.View) api.Notice {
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

func forgetCommands(volumes []state.Volume) string {
	var commands []string
	for _, vol := range volumes {
		commands = append(commands, "`gitopsctl volume forget "+manifest.ShellWord(workflow.Key(vol))+" --force`")
	}
	return strings.Join(commands, " and ")
}
