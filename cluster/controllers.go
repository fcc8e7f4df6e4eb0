package cluster

import (
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/store"
)

// nodeControllers lists the controllers that run for the life of the agent.
func (n *Node) nodeControllers() []control.Controller {
	list := []control.Controller{
		control.OnNode("files", n.files.Run),
		control.OnNode("usage", n.meter.RunUsage),
	}
	if n.cfg.Leases != nil {
		list = append(list, control.OnNode("leases", n.runLeaseRenewal))
	}
	if n.cfg.Member != nil {
		list = append(list,
			control.OnNode("registration", n.member.RunRegistration),
		)
	}
	for _, f := range n.features {
		list = append(list, f.Controllers...)
	}
	return append(list, n.cfg.Controllers...)
}

// leaderControllers lists the controllers that run for one term.
func (l *leader) leaderControllers() []control.Controller {
	list := []control.Controller{
		control.OnLeader("scheduler", l.runDecisionLoop),
		control.OnLeader("liveness", runLivenessChecks),
		control.OnLeader("state-collection", l.afterUpgrade(l.runGarbageCollection)),
		control.OnLeader("admission", l.afterUpgrade(l.admission.Run)),
		control.OnLeader("checks", l.afterUpgrade(l.admission.RunCheckPolls)),
		control.OnLeader("file-retention", l.afterUpgrade(l.admission.RunFileRetention)),
		control.OnLeader("pod-rules", l.whenActive(l.admission.RunPodRules)),
		control.OnLeader("late-images", l.whenActive(l.admission.RetryLateImages(l.Operate))),
		control.OnLeader("job-images", l.whenActive(l.admission.RunJobImageChecks)),
		control.OnLeader("measurement", l.whenActive(l.meter.RunLeader)),
		control.OnLeader("restore", l.restore.Run),
		control.OnLeader("upgrade-notice", l.restore.After(l.runUpgradeNotice)),
	}
	if l.cfg.Leases != nil {
		list = append(list, control.OnLeader("lease-watch", l.restore.After(l.runLeaseWatch)))
	}
	if l.cfg.Member != nil {
		list = append(list,
			control.OnLeader("raft-config", l.restore.After(l.members.RunRaftConfig)),
			control.OnLeader("keys", l.restore.After(l.members.RunKeys)),
		)
	}
	for _, f := range l.features {
		for _, c := range f.Controllers {
			list = append(list, c.WrapLeader(l.whenActive))
		}
	}
	return append(list, l.cfg.Controllers...)
}

func (n *Node) supervisor() control.Supervisor {
	return control.Supervisor{Logger: n.log, Fatal: store.ErrHalted}
}
