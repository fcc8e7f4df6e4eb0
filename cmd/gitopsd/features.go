package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
)

// features returns the optional parts of the agent. Each is idle until it is used.
func (d *daemon) features(node *cluster.Node) []feature.Feature {
	constructors := []func(*cluster.Node) feature.Feature{
		// Each feature is wired in a file of its own.
		d.dockerAPI,
		d.notifyFeature,
		d.uiFeature,
		d.pullRequests,
		d.writeBack,
		d.ingressFeature,
		d.addressFeature,
		d.hookFeature,
		d.taskOperations,
		d.adoption,
		d.monitorFeature,
		d.selfCheckFeature,
		d.diskSpaceFeature,
		d.usageFeature,
		d.valuesFeature,
		d.storesFeature,
		identityFeature,
		d.volumeFeature,
		d.standbyFeature,
		d.imagePolicyFeature,
		d.processWatchFeature,
		dataSafetyFeature,
		d.volumeIdentityFeature,
		logShippingFeature,
		networkPolicyFeature,
		diffFeature,
		teamsFeature,
		d.buildFeature,
		d.foundVolumesFeature,
	}
	features := make([]feature.Feature, len(constructors))
	for i, create := range constructors {
		features[i] = create(node)
	}
	return features
}
