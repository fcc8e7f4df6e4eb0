package api

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file carries a plan of a local directory from the client to the daemon.
//
// The client cannot read sealed variables, so it renders with a [StandIn] for each. It sends the resulting secrets,
// and the daemon substitutes the real values and compares. What neither can compare is a step of the plan.

// ActUnknown is the action of a step about a stack that may or may not change.
const ActUnknown plan.Action = "unknown"

// Reasons that only plans give.
const (
	ReasonUncompared     = "plan.uncompared"
	ReasonImageMissing   = "plan.image-missing"
	ReasonImageUnchecked = "plan.image-unchecked"
	ReasonImageChanged   = "plan.image-changed"
)

// PreviewOf returns the plan of a bundle with the given steps, before policy and the cluster add their findings.
func PreviewOf(v *state.View, b *manifest.Bundle, steps []plan.Step) Preview {
	p := Preview{
		Source: b.Source, Revision: b.Revision, Steps: steps, Problems: slices.Clone(b.Problems), Summary: Summarize(steps),
	}
	for i := range b.Stacks {
		if b.Stacks[i].Format == "" {
			p.Compose = append(p.Compose, b.Stacks[i].Name)
		}
	}
	for _, d := range accept.Data(v, b) {
		p.Data = append(p.Data, DataNote{
			Stack: d.Stack, Name: d.Name, Kind: string(d.Kind), Node: d.Node, Message: d.Message, Effect: d.Effect,
		})
	}
	p.addMachines(v, b)
	p.addBlocked(v, b)
	p.addOverriding(v)
	return p
}

// StandIn returns the text that a client renders with in place of the value of a sealed variable.
func StandIn(set manifest.VariableSet, name string) string {
	return manifest.Placeholder(strings.Join([]string{"stand-in", set.Owner(), set.File, set.From}, "\x00"), name)
}

// UncomparedStep returns the step for secrets of a stack whose new values are unknown.
func UncomparedStep(source, stack string, secrets []manifest.Secret) plan.Step {
	var names []string
	for _, s := range secrets {
		switch key, isDerived := strings.CutPrefix(s.Key, manifest.SealedPrefix); {
		case s.Name == manifest.RememberedName(stack):
			names = append(names, "generated values")
		case isDerived:
			names = append(names, "sealed values of "+key)
		default:
			names = append(names, "secret "+key)
		}
	}
	return plan.Step{
		Action: ActUnknown, Cause: plan.CauseRevision, Source: source, Stack: stack,
		Reason: state.Reason{ID: ReasonUncompared, Message: "tasks may be replaced, because these were not compared: " +
			state.ListSome(names)}.Advise("push to a branch and run `gitopsctl plan --revision BRANCH`"),
	}
}

// wireBundle is a bundle with what its own JSON leaves out because it is no part of any hash.
type wireBundle struct {
	Bundle *manifest.Bundle       `json:"bundle"`
	Places map[string]wireOrigins `json:"places"` // by stack
	// Secrets holds the values by stack and secret.
	Secrets map[string]map[string][]byte `json:"secrets,omitzero"`
	// Files holds mounted content that no file of the repository has, such as that of ConfigMaps, by digest.
	Files map[string][]byte `json:"files,omitempty"`
	// Settings is [manifest.Bundle.SourceSettings].
	Settings json.RawMessage `json:"settings,omitempty"`
}

// Limits of wireBundle.Files. A plan shows no diff of a larger file.
const (
	maxPlannedFile  = 256 << 10
	maxPlannedFiles = 8 << 20
)

func renderedFiles(b *manifest.Bundle) map[string][]byte {
	files, size := map[string][]byte{}, 0
	for _, digest := range state.Keys(b.Blobs) {
		if data := b.Blobs[digest].Data; data != nil && len(data) <= min(maxPlannedFile, maxPlannedFiles-size) {
			files[digest], size = data, size+len(data)
		}
	}
	return files
}

type wireOrigins struct {
	Origins  map[string]manifest.Pos      `json:"origins"`
	Dir      string                       `json:"dir"`
	Files    []string                     `json:"files"`
	Format   string                       `json:"format,omitempty"`
	Metadata map[string]manifest.Metadata `json:"metadata,omitempty"`
}

// PlanBundle plans a directory that the caller rendered. It sends the values of secrets, and the mounted files that
// rendering has produced, but none of the repository.
func (c *Client) PlanBundle(ctx context.Context, b *manifest.Bundle) (Preview, error) {
	req := wireBundle{
		Bundle: b, Places: map[string]wireOrigins{}, Secrets: map[string]map[string][]byte{},
		Files: renderedFiles(b), Settings: b.SourceSettings,
	}
	isSupplied := func(s manifest.Secret) bool { return !s.External }
	for i := range b.Stacks {
		s := &b.Stacks[i]
		req.Places[s.Name] = wireOrigins{s.Origins, s.Dir, s.Files, s.Format, s.Metadata}
		if slices.ContainsFunc(s.Secrets, isSupplied) {
			req.Secrets[s.Name] = s.SecretValues
		}
	}
	return ask[Preview](ctx, c, "POST", "/v1/plan", nil, req)
}

// IsSettled reports whether the steps create, block or fail a stack as a whole, so that its secrets do not matter.
func IsSettled(steps []plan.Step, stack string) bool {
	return slices.ContainsFunc(steps, func(s plan.Step) bool {
		isFinal := s.Action == plan.ActCreate || s.Action == plan.ActBlock || s.Action == plan.ActFail
		return isFinal && s.Service == "" && (s.Stack == stack || s.Stack == "")
	})
}

func (s *Server) planBundle(ctx context.Context, req *wireBundle) (any, error) {
	if req.Bundle == nil {
		return nil, Invalidf("plan needs a bundle")
	}
	caller := CallerOf(ctx)
	if req.Bundle.Policy != nil { // its rules can quote the settings of every stack
		if err := caller.authorize("planning a policy", RoleOperator, clusterScope); err != nil {
			return nil, err
		}
		p, err := s.cfg.Planner.PlanBundle(ctx, req.Bundle)
		return finish(caller, p), err
	}
	req.Bundle.SourceSettings = req.Settings
	for i := range req.Bundle.Stacks {
		st := &req.Bundle.Stacks[i]
		st.Origins, st.Dir, st.Files = req.Places[st.Name].Origins, req.Places[st.Name].Dir, req.Places[st.Name].Files
		st.Format = req.Places[st.Name].Format
		st.Metadata = req.Places[st.Name].Metadata
		st.SecretValues = caller.comparableValues(s.cfg.Backend.View(), st.Name, req.Secrets[st.Name])
	}
	if caller.Role.may(RoleOperator) { // a diff confirms the guess of a masked line
		req.Bundle.Blobs = map[string]manifest.BlobRef{}
		for digest, data := range req.Files {
			req.Bundle.Blobs[digest] = manifest.BlobRef{Data: data, Size: int64(len(data))}
		}
	}
	source, err := s.oneSource(caller, req.Bundle.Source)
	switch {
	case err == nil:
		req.Bundle.Source = source
	case req.Bundle.Source == "" || len(caller.Stacks) > 0 || hasStackSource(s.cfg.Backend.View()):
		return nil, err
	} // otherwise it is planned as the first source
	p, err := s.cfg.Planner.PlanBundle(ctx, req.Bundle)
	return finish(caller.withNewStacks(s.cfg.Backend.View(), p), p), err
}

// comparableValues drops the values that would let the caller confirm a guess of a secret that it cannot read.
// Operators can read the secrets of their own stacks with exec.
func (c Caller) comparableValues(v *state.View, stack string, values map[string][]byte) map[string][]byte {
	maps.DeleteFunc(values, func(name string, value []byte) bool {
		stored, exists := v.Secrets.Get(name)
		mayRead := c.Role.may(RoleOperator) || hasOnlyStandIns(value)
		return !mayRead || !c.sees(stack) || exists && stored.Value.Stack != stack
	})
	return values
}

// hasOnlyStandIns reports whether a value is one stand-in, or the variables of a container that are one each.
func hasOnlyStandIns(value []byte) bool {
	var texts manifest.SealedValues
	if json.Unmarshal(value, &texts) != nil || len(texts) == 0 {
		texts = manifest.SealedValues{"": string(value)}
	}
	for key, text := range texts {
		if !manifest.IsPlaceholder(text) || key != "" && !manifest.IsPlaceholder(key) {
			return false
		}
	}
	return true
}
