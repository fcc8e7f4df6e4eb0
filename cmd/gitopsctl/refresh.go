package main

import (
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) refreshCmd() *cobra.Command {
	op := &api.Operation{Kind: api.OpRefresh}
	cmd := c.stackOperation(op, "refresh STACK[/SERVICE]",
		"Resolve image tags again and roll out new digests",
		`Resolve the image tags of a stack or service again, and roll out the services whose tag now points
to another digest. Otherwise a service keeps its digest until image: changes in Git or its
pull_policy requests a pull. With pull_policy: never, no registry is contacted, and neither for an
imported image, unless adopt took it from Docker and Docker had pulled it. An image that the
cluster has built is built again if the tag of a base image has moved.

The new digests are a deployment of their own, which is rolled back if it fails, and which rollback
can undo. A digest that was rolled back is left out until you run retry or unpin. The jobs that a
service awaits run first, if their digest differs from that of their last run.`,
		"  gitopsctl refresh shop/web\n  gitopsctl refresh shop && gitopsctl rollout status shop --watch")
	cmd.Flags().BoolVar(&op.Canary, "canary", false, "run the canary or blue-green steps, as a commit does")
	return c.withAll(cmd, func(error) bool { return false })
}
