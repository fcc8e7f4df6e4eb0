// Package oneoff implements `gitopsctl run`. It chooses the version of a service, and creates and ends its one-off task.
package oneoff

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

type commands struct {
	feature.Host
	reviewer *admission.Reviewer
}

// Commands returns the commands as a feature.
func Commands(host feature.Host, reviewer *admission.Reviewer) feature.Feature {
	c := commands{host, reviewer}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("one-off-tasks", runOneOffCleanup)},
		Operations:  []feature.Operation{feature.Once(api.OpRun, c.beginOneOff), feature.Once(api.OpRunEnd, c.endOneOff)},
	}
}
