package diskspace

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
)

// VolumeSizes returns a function that measures volumes as [api.ListVolumeSizes] does, for another feature.
func VolumeSizes(host feature.Host) func(context.Context, api.Reader, api.StackQuery) ([]api.VolumeSize, error) {
	n := &node{Host: host, sizes: newSizeCache()}
	return n.serveVolumeSizes
}
