package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file follows the policy directory. That of --policy is polled, because tools replace it in many ways. The default
// one is watched, so that an idle agent stays idle.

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

// policyDirectory returns the directory of --policy, or else the default one.
func (o *options) policyDirectory() string {
	return cmp.Or(o.policyDir, filepath.Join(o.dataDir, "policy"))
}

func (o *options) readPolicyDir() (policy.Source, error) {
	if _, err := os.Stat(o.policyDirectory()); o.policyDir == "" && errors.Is(err, fs.ErrNotExist) {
		return policy.Source{}, nil
	}
	src, err := policy.LoadSource(os.DirFS(o.policyDirectory()))
	if err != nil {
		return src, fmt.Errorf("read the policy source %s: %w", o.policyDirectory(), err)
	}
	return src, nil
}

// policy returns the policy that the agent starts with. If the directory has an error, that is its last valid content.
// The default directory never keeps the agent from starting.
func (o *options) policy(ctx context.Context) (engine *policy.Engine, err error) {
	level, err := policy.ParseLevel(o.policyLevel)
	if err != nil {
		return nil, fmt.Errorf("--policy-level: %w", err)
	}
	opts := policy.Options{Level: level, Private: []string{o.dataDir, o.runDir}}
	if opts.Source, err = o.readPolicyDir(); err == nil {
		engine, err = policy.New(ctx, opts)
	}
	if err == nil && engine.Unused() == nil {
		return engine, nil
	}
	var saved savedPolicy
	data, _ := os.ReadFile(o.savedPolicyFile()) // without it, the directory is all there is
	if json.Unmarshal(data, &saved) == nil && saved.Dir == o.policyDirectory() {
		opts.Source = saved.Source
		engine, err = policy.New(ctx, opts)
	}
	if err != nil && o.policyDir == "" {
		opts.Source = policy.Source{}
		return policy.New(ctx, opts)
	}
	return engine, err
}

type policyWatcher struct {
	opts    *options
	node    *cluster.Node
	wasUsed bool // the directory has had a policy since the start
	refusal atomic.Pointer[api.Notice]
	foreign atomic.Pointer[[]manifest.Problem] // the files of other programs in the directory
}

// watchPolicyDir returns the feature that activates each change of the policy directory.
func (o *options) watchPolicyDir(node *cluster.Node) feature.Feature {
	w := &policyWatcher{opts: o, node: node}
	return feature.Feature{Controllers: []control.Controller{control.OnNode("policy-directory", w.run)}, Notices: w.notices}
}

func (w *policyWatcher) notices(v *state.View) (notices []api.Notice) {
	if _, isReplaced := admission.PolicySource(v); isReplaced && w.opts.policyDir == "" {
		return nil
	}
	if notice := w.refusal.Load(); notice != nil {
		notices = append(notices, *notice)
	}
	if foreign := w.foreign.Load(); foreign != nil {
		for _, p := range *foreign {
			notices = append(notices, api.Notice{
				Severity: api.SeverityInfo, Node: v.NodeName(w.node.Host().ID),
				Reason: state.Reason{ID: p.Rule, Message: filepath.Join(w.opts.policyDirectory(), p.File) + ": " + p.Message},
			})
		}
	}
	return notices
}

func (w *policyWatcher) run(ctx context.Context, _ control.State) error {
	var seen, handled string
	var retryAt time.Time
	work := control.Periodic{Name: "policy-directory", Pause: policySettle}
	watch := func() bool { return false }
	if w.opts.policyDir == "" {
		watch, work.Event = watchDirectory(ctx, w.opts.policyDirectory())
	}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		isWatched := watch()
		src, err := w.opts.readPolicyDir()
		w.foreign.Store(new(policy.Notices(os.DirFS(w.opts.policyDirectory()))))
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
		if isWatched && content == seen && w.refusal.Load() == nil {
			wait = 0
		}
		seen = content
		return wait, nil
	})
}

// watchDirectory returns a function that creates and watches a directory, also after its removal, and the events.
func watchDirectory(ctx context.Context, dir string) (watch func() bool, event func() <-chan struct{}) {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return func() bool { return false }, nil
	}
	changed := make(chan struct{}, 1)
	go func() {
		defer watcher.Close()
		for {
			select {
			case <-ctx.Done():
				return
			case <-watcher.Events:
			case <-watcher.Errors: //nolint:errcheck // events were lost, so anything may have changed
			}
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	}()
	watch = func() bool { return os.MkdirAll(dir, 0o700) == nil && watcher.Add(dir) == nil }
	return watch, func() <-chan struct{} { return changed }
}

func (w *policyWatcher) activate(ctx context.Context, src policy.Source) error {
	name := w.opts.savedPolicyFile()
	old, _ := os.ReadFile(name)
	if isUnused := old == nil && w.opts.policyDir == "" && reflect.DeepEqual(src, policy.Source{}); isUnused && !w.wasUsed {
		return nil
	}
	w.wasUsed = true
	if err := w.node.SetOwnPolicy(ctx, src); err != nil {
		return err
	}
	data := manifest.Canonical(savedPolicy{w.opts.policyDirectory(), src})
	if bytes.Equal(old, data) {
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
			Message: "the policy in " + w.opts.policyDirectory() + " is refused, so the last valid one stays in force: " + first,
		},
	})
}
