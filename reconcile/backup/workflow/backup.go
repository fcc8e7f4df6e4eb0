package workflow

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file starts backups and records their results.

// retryDelay separates the attempts of a backup that an update or a deletion waits for.
const retryDelay = 2 * time.Minute

// jobPollInterval is how often a due backup checks whether a job still uses its data.
const jobPollInterval = 10 * time.Second

// LastResult returns the backup state of a part.
func LastResult(v *state.View, stack string, part volumes.Part) volumes.BackupResult {
	e, _ := volumes.BackupHistories.Get(v, state.ServiceKey(stack, part.Service))
	return e.Value.ResultIn(part.Policy.Repository, part.Replica)
}

// updateResults returns the changes that apply update to the backup state of each part. update may change the dump
// record only together with the result.
func (p *planner) updateResults(
	op *volumes.Operation, update func(*volumes.BackupHistory, *volumes.BackupResult, volumes.Part),
) (item state.Item) {
	for key, e := range volumes.BackupHistories.Below(p.v, op.Stack+"/") {
		results := map[string]volumes.BackupResult{}
		maps.Copy(results, e.Value.Results)
		for _, part := range op.Parts {
			result := results[part.Replica]
			if key == state.ServiceKey(op.Stack, part.Service) {
				if update(&e.Value, &result, part); result != results[part.Replica] {
					results[part.Replica] = result
				}
			}
		}
		if !maps.Equal(results, e.Value.Results) {
			e.Value.Results = results
			item = append(item, volumes.BackupHistories.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// CheckRepository returns an error unless a stack may use a repository.
func CheckRepository(v *state.View, name, stack string) error {
	if e, ok := volumes.Repositories.Get(v, name); !ok || !e.Value.Allows(stack) {
		return refuse.Conflictf("repository %s does not exist or does not allow stack %s; "+
			"an admin can change that with `gitopsctl volume repository add`", name, stack)
	}
	return nil
}

// describeOmissions names the data of a service that its backups neither have nor exclude, or returns "".
func describeOmissions(v *state.View, name string, part volumes.Part) string {
	c, m := coverage.New(v), coverage.MemberOf(v, name, part.Service)
	rel, spec := m.Release, m.Spec
	if spec.Backup == nil || part.Replica == volumes.ClusterState {
		return ""
	}
	var explained []state.Volume
	for _, p := range c.Candidates(m) {
		explained = append(explained, p.Volumes...)
	}
	for _, mount := range coverage.MountsOf(spec) {
		if len(spec.Backup.Dump) == 0 && rel.Stack.CanSaveShared(mount) { // by this service or another
			explained = append(explained, state.Volume{Kind: mount.Kind, Name: mount.Source})
		}
	}
	for _, e := range v.Volumes.All() {
		isSystem := spec.Backup.MaxSize > 0 && e.Value.Kind == manifest.MountBind && volumes.IsUnsavedPath(e.Value.Name)
		if isSystem || m.Writes(e.Value) && c.IsSavedByOther(m, e.Value) {
			explained = append(explained, e.Value)
		}
	}
	var texts []string
	for _, gap := range c.GapsOf(m) {
		texts = append(texts, gap.Problem, gap.Fix)
	}
	if paths := volumes.OmittedFromBackup(v, &rel.Stack, spec, explained); len(paths) > 0 {
		texts = append(texts, "left out of the backup of "+part.Service+": "+state.ListSome(paths),
			"back that up separately, and list it under backup.exclude")
	}
	return strings.Join(texts, "; ")
}

// CreateBackups queues the backups of parts, and then those of the cluster state, which the leader takes. Replicas stop
// one at a time, and services with the default policy together. Separate parts come last. base supplies the ID prefix,
// stack and trigger.
func CreateBackups(base volumes.Operation, parts []volumes.Part, leader string, now plan.Now) state.Item {
	var groups, separate [][]volumes.Part
	for _, p := range parts {
		if p.IsSeparate() {
			separate = append(separate, []volumes.Part{p})
			continue
		}
		if at := slices.IndexFunc(groups, p.Joins); at >= 0 {
			groups[at] = append(groups[at], p)
		} else {
			groups = append(groups, []volumes.Part{p})
		}
	}
	for i, p := range parts {
		if p.Policy.ClusterState && !p.Policy.Default && (i == 0 || parts[i-1].Service != p.Service) {
			groups = append(groups, []volumes.Part{statePart(p, leader)})
		}
	}
	return createOperations(base, append(groups, separate...), now)
}

// createOperations queues a backup for each group of parts.
func createOperations(base volumes.Operation, groups [][]volumes.Part, now plan.Now) (item state.Item) {
	for i, group := range groups {
		op := base
		op.ID, op.Kind, op.Parts = fmt.Sprintf("%s-%02d", base.ID, i+1), volumes.Backup, group
		item = append(item, volumes.CreateOperation(op, now))
	}
	return item
}

// reassignStateBackup hands a backup of the cluster state to the leader if its node is lost. That
// always happens in a cluster that is restored from such a backup, which contains its own operation.
func (p *planner) reassignStateBackup(op *volumes.Operation) (item state.Item, reassigned bool) {
	part := &op.Parts[0]
	isOpenStateBackup := part.Replica == volumes.ClusterState && !op.IsDecided()
	if !isOpenStateBackup || volumes.IsReachable(p.v, part.Node) || !volumes.IsReachable(p.v, p.self) {
		return nil, false
	}
	item, part.Node = deleteReports(p.v, op), p.self
	return item, true
}

func (p *planner) newBackup(stack, trigger, subject string) volumes.Operation {
	id := volumes.OperationID(fmt.Sprint(trigger, subject, p.now.Log.UnixNano()))
	return volumes.Operation{ID: id, Kind: volumes.Backup, Trigger: trigger, Stack: stack}
}

// latest returns the newest operation that matches, or nil.
func (p *planner) latest(stack, trigger string, matches func(*volumes.Operation) bool) *volumes.Operation {
	for i := range slices.Backward(p.all) {
		if op := &p.all[i].Value; op.Stack == stack && op.Trigger == trigger && matches(op) {
			return op
		}
	}
	return nil
}

func (p *planner) mayRetry(last *volumes.Operation) bool {
	return last == nil || (last.IsDecided() && (last.Error == "" || p.hasPassed(last.Since.Add(retryDelay))))
}

// startScheduled handles each tick once. Ticks that pass without a leader result in one backup.
func (p *planner) startScheduled(name string) {
	wall := p.now.Wall.UTC()
	var together []volumes.Part // of the default policy
	var ticks state.Item
	for _, m := range coverage.MembersOf(p.v, name) {
		service, spec, key := m.Spec.Name, m.Spec, m.Key()
		if spec.Backup == nil {
			continue
		}
		e, known := volumes.BackupHistories.Get(p.v, key)
		h := e.Value
		var item state.Item
		isRunning := func(op *volumes.Operation) bool {
			hasService := slices.ContainsFunc(op.Parts, func(part volumes.Part) bool { return part.Service == service })
			return op.Kind == volumes.Backup && !op.IsDecided() && hasService && !op.IsSeparateBackup()
		}
		switch next := h.Next(p.now, h.Tick); {
		case !known || h.Cron != spec.Backup.Cron || h.TimeZone != spec.Backup.TimeZone:
			h.Cron, h.TimeZone, h.Since = spec.Backup.Cron, spec.Backup.TimeZone, wall
		case h.Tick.After(wall.Add(time.Hour)): // an earlier leader's clock was wrong
		case next.IsZero():
			continue
		case wall.Before(next):
			p.hasPassed(p.now.Log.Add(min(next.Sub(wall), time.Hour))) // the wall clock may jump
			continue
		case p.v.IsEjected(name): // its stale data would displace the last real snapshots
			h.Since = wall
		case p.latest(name, volumes.Scheduled, isRunning) == nil:
			parts := slices.DeleteFunc(p.coverage.Candidates(m), func(part volumes.Part) bool {
				return isScaledAway(p.v, key, spec, part)
			})
			hasData := len(parts) > 0
			if parts = p.withoutOpenUploads(name, parts); hasData && len(parts) == 0 {
				h.Since = wall // nothing is overdue, and another notice says what is pending
			}
			if volumes.IsPlainDefault(spec.Backup) {
				if p.coverage.HasNothingToSave(m) {
					h.Since = wall // nothing is overdue
				}
				h.Tick = wall
				together = append(together, parts...)
				ticks = append(ticks, volumes.BackupHistories.Put(key, e.Version, h))
				continue
			}
			if p.awaitsJob(name, parts) {
				continue
			}
			if item = CreateBackups(p.newBackup(name, volumes.Scheduled, key), parts, p.self, p.now); !hasData {
				h.Results = map[string]volumes.BackupResult{"": {Error: "the service has no volume that can be backed up"}}
			}
		}
		h.Tick = wall
		p.items = append(p.items, append(item, volumes.BackupHistories.Put(key, e.Version, h)))
	}
	if len(ticks) > 0 && !p.awaitsJob(name, together) {
		p.items = append(p.items, append(ticks, CreateBackups(p.newBackup(name, volumes.Scheduled, name), together, p.self, p.now)...))
	}
}

// awaitsJob reports whether a due backup would stop a running job, and then schedules the next check.
func (p *planner) awaitsJob(stack string, parts []volumes.Part) bool {
	op := &volumes.Operation{Kind: volumes.Backup, Stack: stack, Parts: coverage.WithoutTooLarge(p.coverage.WithoutLeftOut(stack, parts))}
	return wouldInterruptJob(p.v, op) && !p.hasPassed(p.now.Log.Add(jobPollInterval))
}

// isScaledAway reports whether a part belongs to a slot that no longer runs.
func isScaledAway(v *state.View, key string, spec *manifest.Service, part volumes.Part) bool {
	svc, _ := v.Services.Get(key)
	return !coverage.IsGlobal(spec) && part.Slot > max(1, svc.Value.Replicas(spec))
}

func (p *planner) startBeforeUpdate(name string) {
	stack, _ := coverage.Applied(p.v, name)
	gate, awaited := volumes.AwaitedGate(p.v, *stack)
	isSame := func(op *volumes.Operation) bool {
		return op.Kind == volumes.Backup && (!op.IsDecided() || op.Gate.Started.Equal(gate.Started))
	}
	if !awaited || !p.mayRetry(p.latest(name, volumes.Update, isSame)) {
		return
	}
	op := p.newBackup(name, volumes.Update, name)
	op.Parts = slices.DeleteFunc(coverage.PartsOf(p.v, name), func(part volumes.Part) bool {
		return !part.Policy.BeforeUpdate || part.IsSeparate()
	})
	if len(op.Parts) == 0 || p.isUpdatedByRestore(name) || p.v.IsEjected(name) {
		p.items = append(p.items, state.Item{state.UpdateGates.Set(name, gate)})
		return
	}
	op.Gate, op.Images = &gate, map[string]string{}
	for key, e := range p.v.Services.Below(name + "/") {
		op.Images[key[len(name)+1:]] = coverage.ImagesOf(p.v.ServiceSpec(e.Value.Target))
	}
	p.items = append(p.items, state.Item{volumes.CreateOperation(op, p.now)})
}

func (p *planner) startFinalSnapshots() {
	for key, e := range state.FinalSnapshots.All(p.v) {
		record, _ := p.v.Volumes.Get(key)
		vol := record.Value
		isSame := func(op *volumes.Operation) bool { return volumes.Key(op.Parts[0].Volumes[0]) == key }
		switch {
		case vol.Removing == nil: // forgotten
			p.items = append(p.items, state.Item{state.FinalSnapshots.Delete(key, e.Version)})
		case p.mayRetry(p.latest(vol.Stack, volumes.Prune, isSame)):
			op := p.newBackup(vol.Stack, volumes.Prune, key)
			op.Parts = []volumes.Part{{BackupOrigin: e.Value, Node: vol.Node, Slot: vol.Slot, Volumes: []state.Volume{vol}}}
			p.items = append(p.items, state.Item{volumes.CreateOperation(op, p.now)})
		}
	}
}

// recordBackup stores the results of a backup and releases what waited for it.
func (p *planner) recordBackup(op *volumes.Operation) (item state.Item) {
	if op.Trigger == volumes.Prune {
		return p.recordFinalSnapshot(op)
	}
	item = slices.Concat(p.renewStateBackups(op), p.followWithState(op), recordContent(p.v, op))
	current := coverage.PartsOf(p.v, op.Stack)
	for key, e := range volumes.BackupHistories.Below(p.v, op.Stack+"/") {
		if h := e.Value; h.AddResults(op, key[len(op.Stack)+1:], current) {
			item = append(item, volumes.BackupHistories.Put(key, e.Version, h))
		}
	}
	if op.Gate != nil && op.Error == "" {
		item = append(item, state.UpdateGates.Set(op.Stack, *op.Gate))
		item = append(item, volumes.RollbackPoints.Set(op.Stack+"/"+op.ID, *op))
		if older := volumes.SortedOperations(p.v, volumes.RollbackPoints, op.Stack+"/"); len(older) > state.KeepHistory {
			if older[0].Value.ID == neededPoint(p.v, op.Stack).ID {
				older = older[1:]
			}
			item = append(item, volumes.RollbackPoints.Delete(op.Stack+"/"+older[0].Value.ID, older[0].Version))
		}
	}
	return item
}

func (p *planner) recordFinalSnapshot(op *volumes.Operation) state.Item {
	key := volumes.Key(op.Parts[0].Volumes[0])
	vol, _ := p.v.Volumes.Get(key)
	request, requested := state.FinalSnapshots.Get(p.v, key)
	if !requested || vol.Value.Removing == nil || volumes.IsUsed(p.v, vol.Value) { // a revert keeps it
		return nil
	}
	if op.Error == "" {
		vol.Value.Stuck = nil
		return state.Item{state.FinalSnapshots.Delete(key, request.Version), state.Put(key, vol.Version, vol.Value)}
	}
	vol.Value.Stuck = &state.Reason{
		ID:      catalog.BackupFailed,
		Message: "volume " + vol.Value.Name + " is kept until its last snapshot succeeds: " + op.Error,
	}
	return state.Item{state.Put(key, vol.Version, vol.Value)}
}

// collectRecords deletes the state of removed policies and stacks.
func (p *planner) collectRecords() {
	collect := func(prefix string, isNeeded func(stack, rest string) bool) {
		for key, e := range p.v.Records.Below(prefix) {
			if stack, rest, _ := strings.Cut(key[len(prefix):], "/"); !isNeeded(stack, rest) {
				p.items = append(p.items, state.Item{state.Delete[state.Record](key, e.Version)})
			}
		}
	}
	for node := range p.v.Nodes.All() { // a node that replays its log may report on a deleted operation
		collect(volumes.OperationReports.OnNode(node).Key(""), func(id, _ string) bool {
			return p.v.Records.Ref(volumes.Operations.Key(id)) != nil
		})
	}
	exists := func(stack, _ string) bool { return p.v.Stacks.Ref(stack) != nil }
	collect(volumes.RollbackPoints.Key(""), exists)
	collect(coverage.Sizes.Key(""), func(node, rest string) bool { return p.coverage.IsMeasured(node + "/" + rest) })
	collect(volumes.FailedRollbacks.Key(""), func(stack, _ string) bool {
		e, ok := volumes.FailedRollbacks.Get(p.v, stack)
		return ok && IsRolledBack(p.v, &e.Value)
	})
	collect(state.UpdateGates.Key(""), exists)
	collect(AbsentSnapshots.Key(""), func(name, _ string) bool { return p.v.Records.Ref(volumes.Repositories.Key(name)) != nil })
}
