package imagepolicy

import (
	"context"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports running images that started before a signature rule, and that the gate would now refuse.

const (
	// unsigned holds one record for each node with such images, under the empty name. It has a reason by service key.
	unsigned state.Records[map[string]state.Reason] = "unsigned-images"

	// auditRetry is how long a refusal stands before cosign is asked again.
	auditRetry = 5 * time.Minute
)

func init() { state.Declare(unsigned) }

// audit belongs to the goroutine of its controller.
type audit struct {
	*gate
	rulesVersion uint64 // that verdicts are for
	verdicts     map[taskrun.GatedImage]verdict
}

type verdict struct {
	refusal *taskrun.Refusal
	at      time.Time
}

func (a *audit) step(ctx context.Context, v *state.View) error {
	record, _ := v.Records.Get(admission.NodeRules.Key(""))
	rules := a.rules() // at least as new as the record, so no verdict outlasts its rules
	known, found := a.verdicts, map[string]state.Reason{}
	if record.Version != a.rulesVersion {
		known = nil
	}
	a.rulesVersion, a.verdicts = record.Version, map[taskrun.GatedImage]verdict{}
	var running []imageUse
	if hasSignatures(rules) {
		running = runningImages(v)
	}
	for _, use := range running {
		if use.scanner != a.ID {
			continue
		}
		image := taskrun.GatedImage{Stack: use.stack, Ref: use.Ref, Digest: use.Digest, IsBuilt: use.isBuilt}
		last, isKnown := known[image]
		if !isKnown || last.refusal != nil && time.Since(last.at) > auditRetry {
			refusal := a.CheckSignature(runtime.PullAs(ctx, team.ScopeOfStack(v, use.stack)), rules, image)
			last = verdict{refusal, time.Now()}
		}
		a.verdicts[image] = last
		if last.refusal == nil {
			continue
		}
		if !last.refusal.IsVerdict { // the cause varies between attempts, and each new message would be notified
			last.refusal = refuse(catalog.ImageUnverified, image, "could not be verified")
		}
		found[state.ServiceKey(use.stack, use.service)] = last.refusal.Reason
	}
	own := unsigned.OnNode(a.ID)
	stored, _ := own.Get(a.View(), "")
	if ctx.Err() != nil || maps.Equal(stored.Value, found) {
		return nil
	}
	change := own.Set("", found)
	if len(found) == 0 {
		change = own.Delete("", stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return control.ProposeAll(ctx, a, "node/"+a.ID, []state.Item{{change}})
}

func unsignedNotices(v *state.View) (notices []api.Notice) {
	found := map[string]state.Reason{}
	for id, node := range v.Nodes.All() {
		e, _ := unsigned.OnNode(id).Get(v, "")
		if node.Value.Gone == nil {
			maps.Copy(found, e.Value)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(found)) {
		why := found[key]
		why.Message = key + " keeps running, but a new task may not start: " + why.Message
		notices = append(notices, api.Notice{Stack: path.Dir(key), Service: path.Base(key), Reason: why})
	}
	return notices
}
