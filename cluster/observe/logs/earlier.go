package logs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file adds the logs of removed tasks to that of their service. A backup, a stop and a restart each create a task,
// where Docker keeps the container and its log.

func includesEarlier(q api.LogQuery) bool { return q.Task == "" && !q.Previous && q.Tail != 0 }

// earlierLogs returns the local logs of removed tasks that belong to a query, besides those that it reads anyway.
func (rd *Reader) earlierLogs(ctx context.Context, v *state.View, q api.LogQuery, read []logDir) (dirs []logDir) {
	if !includesEarlier(q) {
		return nil
	}
	slots := map[string][]string{}
	for _, id := range rd.cfg.Local.Logged(q.Stack) {
		slot := strings.TrimSuffix(id, filepath.Ext(id))
		slots[slot] = append(slots[slot], id)
	}
	for slot, tasks := range slots {
		key := strings.TrimSuffix(slot, filepath.Ext(slot))
		svc, exists := v.Services.Get(key)
		isInScope := q.Service == "" || key == state.ServiceKey(q.Stack, q.Service)
		if !exists || !isInScope || v.ServiceSpec(svc.Value.Target).Job() { // each run of a job has its own log
			continue
		}
		slices.SortFunc(tasks, func(a, b string) int { return cmp.Compare(generationOf(b), generationOf(a)) })
		dirs = append(dirs, rd.earlierLogsOfSlot(ctx, q, tasks, read, rd.versionTest(v, q, key, slot))...)
	}
	return dirs
}

func generationOf(task string) int {
	gen, _ := strconv.Atoi(strings.TrimPrefix(filepath.Ext(task), "."))
	return gen
}

// versionTest returns a function that reports whether a log is from a version that the query shows. It must be called
// with the newest log first, whose version is that of a stopped service.
func (rd *Reader) versionTest(v *state.View, q api.LogQuery, service, slot string) func(logDir) bool {
	var shown []*manifest.Service
	for _, t := range v.TasksIn(slot) {
		if t.Value.Node == rd.cfg.ID { // only such nodes are asked
			shown = append(shown, v.ServiceSpec(t.Value.Spec))
		}
	}
	isStopped := true
	for range v.TasksOf(service) {
		isStopped = false
	}
	return func(d logDir) bool {
		if !q.Since.IsZero() || !q.Until.IsZero() {
			return true
		}
		var spec manifest.Service
		data, err := os.ReadFile(filepath.Join(d.path, runtime.LogSpecFile))
		isKnown := err == nil && json.Unmarshal(data, &spec) == nil
		if isStopped && len(shown) == 0 {
			shown = append(shown, &spec)
			return true
		}
		isSame := func(own *manifest.Service) bool { return manifest.EffectOf(&spec, own) != manifest.Replace }
		return isKnown && slices.ContainsFunc(shown, isSame)
	}
}

// earlierLogsOfSlot goes through tasks from the newest on, until each container has the lines that the query wants.
func (rd *Reader) earlierLogsOfSlot(
	ctx context.Context, q api.LogQuery, tasks []string, read []logDir, isShown func(logDir) bool,
) (dirs []logDir) {
	lines := map[string]int{} // by container
	for _, task := range tasks {
		for _, d := range selectContainer(rd.taskLogs(task, tasklog.AllAttempts), q.Container) {
			container := filepath.Base(d.path)
			isRead := slices.ContainsFunc(read, func(other logDir) bool { return other.path == d.path })
			isComplete := q.Tail > 0 && lines[container] >= q.Tail
			if isComplete || !isShown(d) && !isRead {
				continue
			}
			d.tail = max(0, q.Tail-lines[container])
			lines[container] += d.scan(ctx, q)
			if !isRead && !d.begins.IsZero() {
				dirs = append(dirs, d)
			}
		}
	}
	return dirs
}

var errEnough = errors.New("the first line is enough")

// scan sets begins, and counts the lines if the log has a tail.
func (d *logDir) scan(ctx context.Context, q api.LogQuery) (lines int) {
	err := tasklog.Read(ctx, d.path, tasklog.Query{Since: q.Since, Until: q.Until, Tail: d.tail}, func(e tasklog.Entry) error {
		d.begins = cmp.Or(d.begins, e.Time)
		if d.tail == 0 {
			return errEnough
		}
		if !e.Partial {
			lines++
		}
		return nil
	})
	if err != nil { // the merge reads it again, and reports an error
		d.begins = cmp.Or(d.begins, time.Unix(0, 0))
	}
	return lines
}

// formerPeers returns the other nodes that may have logs of replaced tasks, besides those that a query asks anyway.
func (rd *Reader) formerPeers(ctx context.Context, v *state.View, q api.LogQuery, asked []string) (peers []string) {
	if !includesEarlier(q) || q.Since.IsZero() && q.Until.IsZero() || !rd.cfg.Peers.CanForward(ctx) {
		return nil
	}
	for id, node := range v.Nodes.All() {
		if id != rd.cfg.ID && node.Value.Gone == nil && !slices.Contains(asked, id) {
			peers = append(peers, id)
		}
	}
	return peers
}
