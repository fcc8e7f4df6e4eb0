package taskrun

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

// The labels of this node's containers. They record what the node created, and on what authority.
const (
	LabelCluster   = "gitops/cluster"
	LabelNode      = "gitops/node"
	LabelTask      = "gitops/task"
	LabelContainer = "gitops/container"
	labelAttempt   = "gitops/attempt"
	labelStreak    = "gitops/streak"
	labelInit      = "gitops/init"
	labelFailures  = "gitops/failures"
	labelRenewals  = "gitops/renewals"
	labelRequest   = "gitops/request"
	labelGen       = "gitops/generation"
	LabelSpec      = "gitops/spec"
	labelSource    = "gitops/source"
	labelRevision  = "gitops/revision"
	labelPolicy    = "gitops/policy"
	// LabelOwnLookups marks a container whose DNS queries may leave from its own network.
	LabelOwnLookups = "gitops/own-lookups"
)

// ToObserved converts one of this node's containers to converge's form.
func ToObserved(c runtime.Container) converge.Container {
	n := func(label string) int { v, _ := strconv.Atoi(c.Labels[label]); return v }
	out := converge.Container{
		ID: c.ID, Task: c.Labels[LabelTask], Name: c.Labels[LabelContainer], Attempt: n(labelAttempt),
		Streak: n(labelStreak), Failures: n(labelFailures),
		Digest: c.Digest, ExitCode: c.ExitCode, OOM: c.OOMKilled, Started: c.StartedAt, Exited: c.ExitedAt,
		Limits: c.Limits, Asked: c.Asked, Init: c.Labels[labelInit] != "",
	}
	out.Renewals, out.Request = n(labelRenewals), uint64(max(n(labelRequest), 0))
	out.Gen = n(labelGen)
	switch c.Phase {
	case runtime.Created:
		out.Phase = converge.Created
	case runtime.Running:
		out.Phase = converge.Running
	case runtime.Paused:
		out.Phase = converge.Paused
	case runtime.Lost:
		out.Phase = converge.Lost
	default:
		out.Phase = converge.Exited
	}
	return out
}

// validID matches the container IDs that containerd accepts.
var validID = regexp.MustCompile(`^[A-Za-z0-9]+(?:[._-](?:[A-Za-z0-9]+))*$`)

// maxID leaves room for what the runtime appends.
const maxID = 64

// ContainerID derives the ID of a container, such as shop-web.3.7.1. One that is too long or has characters that the
// runtime rejects is shortened and made unique by a hash.
func ContainerID(task, container, service string, attempt int) string {
	id := fmt.Sprintf("%s.%d", strings.ReplaceAll(task, "/", "-"), attempt)
	if container != service {
		id += "." + container
	}
	if len(id) <= maxID && validID.MatchString(id) {
		return id
	}
	sum := sha256.Sum256([]byte(id))
	head := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return -1
	}, id)
	return head[:min(len(head), maxID-17)] + "-" + hex.EncodeToString(sum[:8])
}

// FileName derives a name for a task's directory.
func FileName(task string) string { return strings.ReplaceAll(task, "/", "_") }
