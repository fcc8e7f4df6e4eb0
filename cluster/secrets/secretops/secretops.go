// Package secretops implements the commands for the secrets and registry logins that the cluster stores.
package secretops

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

type commands struct {
	feature.Host
	pipeline func(control.Leader) *admission.Pipeline
}

// Commands returns the commands as a feature. pipeline returns the pipeline of a term.
func Commands(host feature.Host, pipeline func(control.Leader) *admission.Pipeline) feature.Feature {
	c := commands{host, pipeline}
	return feature.Feature{Operations: []feature.Operation{
		feature.Once(api.OpSecretSet, c.setSecret),
		feature.Once(api.OpSecretRevert, c.revertSecret),
		feature.InLoop(api.OpSecretRemove, c.removeSecret),
		feature.InLoop(api.OpRegistryLogin, c.registryLogin),
		feature.InLoop(api.OpRegistryLogout, c.registryLogout),
	}}
}
