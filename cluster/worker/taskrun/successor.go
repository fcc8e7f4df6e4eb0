package taskrun

import (
	"context"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fetchInputs follows the pull of a listed task. Its containers may be created only once the old ones are gone, and
// its server may be out of reach by then.
func (j *Job) fetchInputs(ctx context.Context, out Result) Result {
	if j.Task.Spec.Node == "" || j.Task.Desired != state.DesiredReady {
		return out
	}
	for i := 0; out.Err == nil && i < len(j.Task.Spec.Containers); i++ {
		if err := j.fetchInputsOf(ctx, &j.Task.Spec.Containers[i]); err != nil {
			t := Classify(converge.Create, err)
			out = Result{Err: &reasonError{t.Reason.ID, t.Fault, err}}
		}
	}
	return out
}

func (j *Job) fetchInputsOf(ctx context.Context, c *manifest.Container) error {
	for _, m := range append(slices.Clip(c.Mounts), manifest.Mount{Target: "seccomp", Digest: c.SeccompDigest()}) {
		if m.Digest == "" {
			continue
		}
		if _, err := j.fetchContent(ctx, m); err != nil {
			return fmt.Errorf("mount %s: %w", m.Target, err)
		}
	}
	for _, use := range c.Secrets {
		secret, isSet := j.Secret(use)
		if isSet && secret.Keys[j.cfg.Node] == nil {
			return &reasonError{catalog.TaskCreate, false, fmt.Errorf("secret %s is not yet sealed to this node", use.Secret)}
		}
	}
	_, err := j.revealed(c)
	return err
}
