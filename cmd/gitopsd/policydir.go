package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file follows the directory of --policy. It is polled, because tools replace it in many ways.

const (
	policyPoll = 2 * time.Second
	// policySettle is how long a change must last, so that a file that is being written does not come into force.
	policySettle = 300 * time.Millisecond
	// policyRetry is how often a refused policy is tried again, because it may have named a source that was missing.
	policyRetry = 30 * time.Second
)

// savedPolicy is the last valid content of a policy directory.
type savedPolicy struct {
	Dir    string        `json:"dir"`
	Source policy.Source `json:"source"`
}

func (o *options) savedPolicyFile() string { return filepath.Join(o.dataDir, "policy.json") }

func (o *options) readPolicyDir() (policy.Source, error) {
	src, err := policy.LoadSource(os.DirFS(o.policyDir))
	if err != nil {
		return src, fmt.Errorf("read the policy source %s: %w", o.policyDir, err)
	}
	return src, nil
}

// policy returns the policy that the agent starts with. If the directory has an error, that is its last valid content.
func (o *options) policy(ctx context.Context) (engine *policy.Engine, err error) {
	level, err := policy.ParseLevel(o.policyLevel)
	if err != nil {
		return nil, fmt.Errorf("--policy-level: %w", err)
	}
	opts := policy.Options{Level: level, Private: []string{o.dataDir, o.runDir}}
	if o.policyDir == "" {
		return policy.New(ctx, opts)
	}
	if opts.Source, err = o.readPolicyDir(); err == nil {
		engine, err = policy.New(ctx, opts)
	}
	if err == nil && engine.Unused() == nil {
		return engine, nil
	}
	var saved savedPolicy
	data, _ := os.ReadFile(o.savedPolicyFile()) // without it, the directory is all there is
	if json.Unmarshal(data, &saved) != nil || saved.Dir != o.policyDir {
		return engine, err
	}
	opts.Source = saved.Source
	return policy.New(ctx, opts)
}

type policyWatcher struct {
	opts    *options
	node    *cluster.Node
	refusal atomic.Pointer[api.Notice]
	foreign atomic.Pointer[[]manifest.Problem] // the files of other programs in the directory
}

// watchPolicyDir returns the feature that activates each change of the policy directory.
func (o *options) watchPolicyDir(node *cluster.Node) feature.Feature {
	if o.policyDir == "" {
		return feature.Feature{}
	}
	w := &policyWatcher{opts: o, node: node}
	return feature.Feature{Controllers: []control.Controller{control.OnNode("policy-directory", w.run)}, Notices: w.notices}
}

func (w *policyWatcher) notices(v *state.View) (notices []api.Notice) {
	if notice := w.refusal.Load(); notice != nil {
		notices = append(notices, *notice)
	}
	if foreign := w.foreign.Load(); foreign != nil {
		for _, p := range *foreign {
			notices = append(notices, api.Notice{
				Severity: api.SeverityInfo, Node: v.NodeName(w.node.Host().ID),
				Reason: state.Reason{ID: p.Rule, Message: filepath.Join(w.opts.policyDir, p.File) + ": " + p.Message},
			})
		}
	}
	return notices
}

func (w *policyWatcher) run(ctx context.Context, _ control.State) error {
	var seen, handled string
	var retryAt time.Time
	work := control.Periodic{Name: "policy-directory", Pause: policySettle}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		src, err := w.opts.readPolicyDir()
		w.foreign.Store(new(policy.Notices(os.DirFS(w.opts.policyDir))))
		content := manifest.Hash(src) + fmt.Sprint(err)
		isDue := content != handled || w.refusal.Load() != nil && time.Now().After(retryAt)
		wait := policyPoll
		switch {
		case content != seen:
			wait = policySettle
		case isDue:
			if err == nil {
				err = w.activate(ctx, src)
			}
			w.report(err)
			handled = content
			retryAt = time.Now().Add(policyRetry)
		}
		seen = content
		return wait, nil
	})
}

func (w *policyWatcher) activate(ctx context.Context, src policy.Source) error {
	if err := w.node.SetOwnPolicy(ctx, src); err != nil {
		return err
	}
	name := w.opts.savedPolicyFile()
	data := manifest.Canonical(savedPolicy{w.opts.policyDir, src})
	if old, _ := os.ReadFile(name); bytes.Equal(old, data) {
		return nil
	}
	if err := replaceFile(name, data); err != nil {
		w.node.Host().Logger.Warn("failed to save the policy; the agent will not start while its directory has an error", "err", err)
	}
	return nil
}

func (w *policyWatcher) report(err error) {
	if err == nil {
		w.refusal.Store(nil)
		return
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	w.refusal.Store(&api.Notice{
		Severity: api.SeverityError, Node: w.node.View().NodeName(w.node.Host().ID),
		Reason: state.Reason{
			ID:      catalog.PolicyBroken,
			Message: "the policy in " + w.opts.policyDir + " is refused, so the last valid one stays in force: " + first,
		},
	})
}
