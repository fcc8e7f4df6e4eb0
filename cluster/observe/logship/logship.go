// Package logship sends container logs to syslog, journald and Loki.
//
// Containers write only to the local log (package tasklog), so no receiver can block them. For each
// container with a log driver, a stream reads that log from a cursor and advances the cursor once
// the receiver has the lines. The cursor and the stream's settings are stored next to the log, so
// delivery resumes after an outage, an agent restart or the removal of the task. It is at least once.
package logship

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const statusInterval = 10 * time.Second

type shipper struct {
	feature.Host
	root string // holds STACK/TASK/CONTAINER directories

	mu      sync.Mutex         // held by the controller to write the maps, and by others to read them
	streams map[string]*stream // by log directory
	totals  map[series]*totals
}

// New returns the feature.
func New(host feature.Host) feature.Feature {
	s := &shipper{
		Host: host, root: host.Worker.LogDir("", ""),
		streams: map[string]*stream{}, totals: map[series]*totals{},
	}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("log-shipping", s.run)},
		Metrics:     s.emitMetrics,
		Notices:     notices,
	}
}

func (s *shipper) run(ctx context.Context, _ control.State) error {
	s.resume(ctx)
	var seen uint64
	status := time.Now().Add(statusInterval) // zero while there is nothing to report
	err := periodic.OnChange("log-shipping", s).Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		if !status.IsZero() && !time.Now().Before(status) {
			s.forgetFinished()
			status = time.Time{}
			if !s.reportFailures(ctx) {
				status = time.Now().Add(statusInterval)
			}
		}
		tasks, complete := v.Since(seen, "tasks")
		if seen == 0 || !complete {
			tasks = v.Tasks.Keys()
		}
		for _, id := range tasks {
			s.followTask(ctx, v, id)
		}
		seen = v.Index
		if status.IsZero() && len(s.streams) > 0 {
			status = time.Now().Add(statusInterval)
		}
		return periodic.Left(time.Now(), status), nil
	})
	for _, st := range s.streams {
		<-st.done
	}
	return err
}

// resume starts the streams of the previous run, including those whose task is gone.
func (s *shipper) resume(ctx context.Context) {
	files, _ := fs.Glob(os.DirFS(s.root), "*/*/*/"+sourceFile) // the pattern is valid
	for _, file := range files {
		var src source
		data, err := os.ReadFile(filepath.Join(s.root, file))
		if err == nil {
			err = json.Unmarshal(data, &src)
		}
		if err != nil {
			s.Logger.Warn("failed to resume log shipping", "file", file, "err", err)
			continue
		}
		s.start(ctx, filepath.Join(s.root, filepath.Dir(file)), src)
	}
}

// followTask starts, reconfigures or stops the streams of a local task.
func (s *shipper) followTask(ctx context.Context, view *state.View, id string) {
	task := view.Tasks.Ref(id)
	if task == nil || task.Value.Node != s.ID {
		return
	}
	spec, _ := view.Specs.Get(task.Value.Spec)
	for i := range spec.Value.Service.Containers {
		c := &spec.Value.Service.Containers[i]
		dir := filepath.Join(s.root, id, c.Name)
		old := s.streams[dir]
		if c.Logging.Sink == nil {
			if old != nil {
				old.stop()
				old.removeState()
			}
			continue
		}
		node, _ := view.Nodes.Get(s.ID)
		src := source{
			Task: id, Stack: task.Value.Stack, Service: task.Value.Service, Slot: task.Value.Slot,
			Container: c.Name, ContainerName: c.ContainerName, Image: c.Image, Host: node.Value.Name,
			Sink: *c.Logging.Sink,
		}
		for _, use := range c.Secrets {
			if use.HoldsValues() && use.Target == manifest.ValuesTarget && len(manifest.Placeholders(src.Sink.Receiver)) > 0 {
				src.Values = use
			}
		}
		if old == nil || old.isDone() || manifest.Hash(old.source) != manifest.Hash(src) {
			s.start(ctx, dir, src)
		}
	}
}

// start replaces the stream of a log directory.
func (s *shipper) start(ctx context.Context, dir string, src source) {
	if old := s.streams[dir]; old != nil {
		old.stop()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.totals[src.series()] == nil {
		s.totals[src.series()] = &totals{}
	}
	st := &stream{
		source: src, dir: dir, totals: s.totals[src.series()],
		log:     s.Logger.With("task", src.Task, "container", src.Container, "driver", src.Sink.Driver),
		connect: s.connector(src),
		isGone:  func() bool { return s.View().Tasks.Ref(src.Task) == nil },
	}
	s.streams[dir] = st
	st.start(ctx)
}

// connector returns the function that opens a stream's sessions. It unseals the receiver's URL
// once and keeps it in memory, because the secret may be deleted with the task.
func (s *shipper) connector(src source) func(context.Context) (session, error) {
	var values manifest.SealedValues
	return func(ctx context.Context) (session, error) {
		if src.Values.HoldsValues() && values == nil {
			_, e, _ := s.View().SecretOf(src.Values)
			data, err := s.View().OpenFilled(e.Value, s.Secrets.Open)
			if err == nil {
				err = json.Unmarshal(data, &values)
			}
			if clear(data); err != nil {
				return nil, fmt.Errorf("unseal the variables of the log driver: %w", err)
			}
			src.Sink.Receiver = values.Reveal(src.Sink.Receiver)
		}
		return connect(ctx, src)
	}
}

func (s *shipper) forgetFinished() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.streams, func(_ string, st *stream) bool { return st.isDone() })
	active := map[series]bool{}
	for _, st := range s.streams {
		active[st.series()] = true
	}
	maps.DeleteFunc(s.totals, func(key series, _ *totals) bool {
		return !active[key] && s.View().Services.Ref(state.ServiceKey(key.stack, key.service)) == nil
	})
}
