package main

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tells an operator how to take a machine out of its cluster without losing its volumes.

// membershipFiles are the entries of the data directory that tie a machine to its cluster.
var membershipFiles = []string{"log", "blobs", "network", "node-id", "node.key", "join.key", "identity.pem", cloneFile}

// formerPrefix starts the name of a directory that holds the membershipFiles of an earlier cluster.
const formerPrefix = "former-"

// leaveAdvice is how an error refers to the steps.
const leaveAdvice = "stop gitopsd and run `gitopsd teardown`, which prints the steps that keep the volumes"

// leaveCommand returns a shell command for root that sets the membershipFiles aside.
func (o *options) leaveCommand() string {
	return fmt.Sprintf(`(cd %s && ls | grep -Ex '%s' | xargs -r mv -t "$(mktemp -d %sXXXX)")`,
		manifest.ShellWord(o.dataDir), strings.Join(membershipFiles, "|"), formerPrefix)
}

func (o *options) printLeaveSteps(out io.Writer) {
	fmt.Fprintf(out, `To leave this cluster and keep the volumes, run this in a root shell. It deletes nothing:
  %s
Keep the names of the node and its stacks, by which the data is found. Then:
  To run alone: gitopsd install --join= --source URL, and set your secrets before you approve it
  To join a cluster: gitopsd install --join ADDRESS --token TOKEN
If that cluster knew this machine, first run gitopsctl node rm NAME --force there. After the join,
run each volume forget that gitopsctl status STACK prints. A stack that is listed for this node
then starts on the data that is here.
`, o.leaveCommand())
}

// checkTokenApplies returns an error if the agent will ignore the join token, because it is from another cluster.
func (o *options) checkTokenApplies() error {
	member, identityErr := trust.LoadIdentity(filepath.Join(o.dataDir, "identity.pem"))
	token, tokenErr := trust.ParseToken(o.joinToken)
	if identityErr != nil || tokenErr != nil || member.Roots().Trust(token.Root) {
		return nil
	}
	return fmt.Errorf("--token is ignored, because this machine belongs to cluster %s; to change clusters, %s",
		member.Peer().Cluster, leaveAdvice)
}
