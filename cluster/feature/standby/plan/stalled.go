package plan

import (
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports a failover that is decided, but cannot put its copy in place. It ends when the volumes leave To.

func (s *Standby) isStalled(v *state.View) bool {
	return s.Phase == Installing && (reconcile.IsNodeLost(v, s.To) || s.Progress(v).Error != "")
}

func (s *Standby) stalledNotice(v *state.View) api.Notice {
	to, cause := v.NodeName(s.To), s.Progress(v).Error
	action := "fix that on " + to
	if reconcile.IsNodeLost(v, s.To) {
		cause, action = "it is unreachable", "bring "+to+" back"
		if reconcile.HasSnapshot(v, state.ServiceKey(s.Stack, s.Service)) {
			action += ", or restore a backup with `gitopsctl volume restore " + s.Stack + " --node-lost`"
		}
	}
	n := noticef(ReasonHeld, action+", or give up the copy with "+forgetCommands(s.Volumes.On(s.To)),
		"%s is stopped, because %s cannot put its standby copy in place: %s; the old data is still on %s",
		s.Name(), to, cause, v.NodeName(s.From()))
	n.Severity = api.SeverityCritical
	return n
}

func forgetCommands(volumes []state.Volume) string {
	var commands []string
	for _, vol := range volumes {
		commands = append(commands, "`gitopsctl volume forget "+workflow.Key(vol)+" --force`")
	}
	return strings.Join(commands, " and ")
}
