package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/migration"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DescribeUnrestored names each volume and host path that some specs of a stack can write, apart from the restored
// ones. The result follows "leaves", and is empty if there are none.
func DescribeUnrestored(stack *manifest.Stack, specs []*manifest.Service, restored []state.Volume) string {
	return migration.DescribeUnrestored(stack, specs, restored)
}
