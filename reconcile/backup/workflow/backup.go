package workflow

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file starts backups and records their results.

// retryDelay separates the attempts of a backup that an update or a deletion waits for.
const retryDelay = 2 * time.Minute

// jobPollInterval is how often a due backup checks whether a job still uses its data.
const jobPollInterval = 10 * time.Second

// history is the backup state of a service. Its times are wall times.
type history struct {
	Cron     string                      `json:"cron,omitempty"`
	TimeZone string                      `json:"timeZone,omitempty"`
	Since    time.Time                   `json:"since"`             // of this schedule
	Tick     time.Time                   `json:"tick"`              // ticks up to this time are handled
	Results  map[string]api.BackupResult `json:"results,omitempty"` // by replica
	// Saved lists the volumes in the last snapshot of each replica. Earlier releases did not record them.
	Saved map[string][]state.Volume `json:"saved,omitempty"`
	Dumps map[string]dumpRecord     `json:"dumps,omitempty"` // by replica
	// The source and the repository of the last snapshot. Earlier releases did not record them.
	Source     string `json:"source,omitempty"`
	Repository string `json:"repository,omitempty"`
	// The schedule of rehearsals, and the time up to which its ticks are handled.
	VerifyCron string    `json:"verifyCron,omitempty"`
	VerifyTick time.Time `json:"verifyTick,omitzero"`
}

// lastResult returns the backup state of a part.
func lastResult(v *state.View, stack string, part Part) api.BackupResult {
	e, _ := histories.Get(v, state.ServiceKey(stack, part.Service))
	return e.Value.resultIn(part.Policy.Repository, part.Replica)
}

// resultIn returns the result of a replica, without a success that is in another repository.
func (h history) resultIn(repository, replica string) api.BackupResult {
	if h.Repository != "" && h.Repository != repository {
		return api.BackupResult{Error: h.Results[replica].Error}
	}
	return h.Results[replica]
}

// updateResults returns the changes that apply update to the backup state of each part. update may change the dump
// record only together with the result.
func (p *planner) updateResults(op *Operation, update func(*history, *api.BackupResult, Part)) (item state.Item) {
	for key, e := range histories.Below(p.v, op.Stack+"/") {
		results := map[string]api.BackupResult{}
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
			item = append(item, histories.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// HasBackups reports whether a stack has a backup policy: in its applied release, or until its data has moved.
func HasBackups(v *state.View, stack string) bool {
	_, rel := applied(v, stack)
	return rel.Stack.HasBackups || slices.ContainsFunc(waitingServices(v, stack, rel), func(name string) bool {
		return memberOf(v, stack, name).spec.Backup != nil
	})
}

// CheckRepository returns an error unless a stack may use a repository.
func CheckRepository(v *state.View, name, stack string) error {
	if e, ok := Repositories.Get(v, name); !ok || !e.Value.Allows(stack) {
		return api.Conflictf("repository %s does not exist or does not allow stack %s; "+
			"an admin can change that with `gitopsctl volume repository add`", name, stack)
	}
	return nil
}

// PartsOf returns the backed-up volumes of a stack, grouped by snapshot.
func PartsOf(v *state.View, name string) (parts []Part) { return (&coverage{v: v}).partsOf(name) }

func (c *coverage) partsOf(stack string) []Part {
	return c.withoutLeftOut(stack, c.stackCandidates(stack))
}

// CandidatesOf is [PartsOf] for a new backup, which measures again what the last one has left out.
func CandidatesOf(v *state.View, stack string) []Part {
	return (&coverage{v: v}).stackCandidates(stack)
}

func (c *coverage) stackCandidates(stack string) (parts []Part) {
	if !HasBackups(c.v, stack) {
		return nil
	}
	for _, m := range membersOf(c.v, stack) {
		if m.spec.Backup != nil {
			parts = append(parts, c.candidates(m)...)
		}
	}
	return parts
}

func (c *coverage) serviceParts(m member) []Part {
	return withoutTooLarge(c.withoutLeftOut(m.stack.Name, c.candidates(m)))
}

// hasNothingToSave reports whether a service has the default policy, and no data that it would back up.
func (c *coverage) hasNothingToSave(m member) bool {
	return m.spec.Backup != nil && isPlainDefault(m.spec.Backup) && len(c.serviceParts(m)) == 0
}

// add appends a volume. host is its host path, or "".
func (p *Part) add(vol state.Volume, host string) {
	p.Volumes = append(p.Volumes, vol)
	if host == "" {
		return
	}
	if p.HostPaths == nil {
		p.HostPaths = map[string]string{}
	}
	p.HostPaths[vol.Name] = host
}

// candidates returns a part for each slot with its own volumes. The shared volumes of a node join
// its first slot.
func (c *coverage) candidates(m member) (parts []Part) {
	v, stack, rel, spec := c.v, m.stack, m.rel, m.spec
	origin := volumes.BackupOriginOf(v, stack, spec)
	if m.isWaiting {
		origin.Revision = v.Services.Ref(m.key()).Value.Revision
	}
	for _, e := range v.Volumes.All() { // anonymous volumes come first on each node
		vol := e.Value
		if vol.Removing != nil || !c.selects(m, vol) || c.isSavedByOther(m, vol) {
			continue
		}
		role := data.RoleOf(v, vol)
		if role == data.CopyRejected && !isGlobal(spec) {
			continue
		}
		at := slices.IndexFunc(parts, func(p Part) bool {
			return p.Node == vol.Node && (vol.Slot == 0 || p.Slot == vol.Slot)
		})
		isDump := spec.Backup.Consistency == manifest.ConsistencyDump
		if at >= 0 && isDump && vol.Kind.IsWorkCopy() && parts[at].Slot > 0 { // the dump is of the image's volume
			continue
		}
		if at < 0 {
			part := Part{BackupOrigin: origin, Node: vol.Node, Slot: vol.Slot, isUnreachable: !IsReachable(v, vol.Node)}
			if isGlobal(spec) {
				part.Replica = vol.Node
			} else if vol.Slot > 0 {
				part.Replica = strconv.Itoa(vol.Slot)
			}
			at, parts = len(parts), append(parts, part)
		}
		parts[at].add(vol, rel.Stack.HostPathOf(vol.Kind, vol.Name))
		if role == data.CopySplit {
			parts[at].separate(v, stack.Name)
		}
	}
	if len(parts) == 0 && spec.Backup.Consistency == manifest.ConsistencyDump {
		return slices.DeleteFunc(hostPathParts(v, origin, &rel.Stack, spec), func(p Part) bool { return !m.isMeantFor(v, p.Node) })
	}
	separateHostPaths(parts)
	return parts
}

// separateHostPaths gives the host paths of each node their own series of snapshots.
func separateHostPaths(parts []Part) {
	for i := range parts {
		if len(parts) > 1 && parts[i].Replica == "" && len(parts[i].HostPaths) > 0 {
			parts[i].Replica = parts[i].Node
		}
	}
}

// hostPathParts returns a part for each node on which a service keeps data on host paths or devices.
// Unrelated services may mount the same path on other nodes, so the service's tasks select the nodes.
func hostPathParts(v *state.View, origin state.BackupOrigin, stack *manifest.Stack, spec *manifest.Service) []Part {
	nodes := map[string]bool{}
	for _, e := range v.TasksOf(state.ServiceKey(stack.Name, spec.Name)) {
		nodes[e.Value.Node] = true
	}
	var parts []Part
	for _, e := range v.Volumes.All() {
		vol := e.Value
		isUsed := nodes[vol.Node] || (len(nodes) == 0 && vol.Stack == stack.Name && !vol.Orphan)
		if !isUsed || !volumes.IsInBackupPolicy(stack.Name, spec, vol) || volumes.IsPortable(stack, vol) {
			continue
		}
		if len(parts) == 0 || parts[len(parts)-1].Node != vol.Node {
			parts = append(parts, Part{BackupOrigin: origin, Node: vol.Node, InPlace: true})
		}
		last := &parts[len(parts)-1]
		last.Volumes = append(last.Volumes, vol)
	}
	for i := range parts {
		if isGlobal(spec) || len(parts) > 1 {
			parts[i].Replica = parts[i].Node
		}
	}
	return parts
}

// separate gives one of several conflicting copies its own series of snapshots, so that it neither displaces
// nor stands in for another. A copy on which the service does not run cannot be dumped, so its files are saved.
func (p *Part) separate(v *state.View, stack string) {
	p.Replica = p.Node
	if p.Policy.Consistency == manifest.ConsistencyDump && p.ReadyTask(v, stack) == nil {
		p.Policy.Consistency = manifest.ConsistencyStopped
	}
}

// describeOmissions names the data of a service that its backups neither have nor exclude, or returns "".
func describeOmissions(v *state.View, name string, part Part) string {
	c, m := &coverage{v: v}, memberOf(v, name, part.Service)
	rel, spec := m.rel, m.spec
	if spec.Backup == nil || part.Replica == ClusterState {
		return ""
	}
	var explained []state.Volume
	for _, p := range c.candidates(m) {
		explained = append(explained, p.Volumes...)
	}
	for _, e := range v.Volumes.All() {
		isSystem := spec.Backup.MaxSize > 0 && e.Value.Kind == manifest.MountBind && hostpath.IsUnsaved(e.Value.Name)
		if isSystem || m.writes(e.Value) && c.isSavedByOther(m, e.Value) {
			explained = append(explained, e.Value)
		}
	}
	var texts []string
	for _, n := range c.leftOutNotices(m) {
		texts = append(texts, n.Reason.Message, n.Action)
	}
	if paths := volumes.OmittedFromBackup(v, &rel.Stack, spec, explained); len(paths) > 0 {
		texts = append(texts, "left out of the backup of "+part.Service+": "+state.ListSome(paths),
			"back that up separately, and list it under backup.exclude")
	}
	return strings.Join(texts, "; ")
}

// relocate updates the parts whose volumes have moved.
func relocate(v *state.View, parts []Part) {
	for i := range parts {
		p := &parts[i]
		if len(p.Volumes) == 0 || p.Replica == p.Node || v.Volumes.Ref(Key(p.Volumes[0])) != nil {
			continue
		}
		for node := range v.Nodes.All() {
			first := p.Volumes[0]
			e, _ := v.Volumes.Get(state.VolumeKey(node, first.Kind, first.Name))
			if e.Value.Stack == first.Stack && data.RoleOf(v, e.Value) != data.CopyRejected {
				p.Node = node
			}
		}
		p.Volumes = slices.Clone(p.Volumes)
		for k := range p.Volumes {
			p.Volumes[k].Node = p.Node
		}
	}
}

// ReadyTask returns a healthy task that runs on the part's data, or nil.
func (p Part) ReadyTask(v *state.View, stack string) *state.Task {
	for id, e := range v.TasksOf(state.ServiceKey(stack, p.Service)) {
		r, _ := v.Reports.Get(id)
		hasData := e.Value.Node == p.Node && (p.Slot == 0 || e.Value.Slot == p.Slot)
		if healthy := r.Value.Running() && r.Value.Ready(); hasData && healthy && e.Value.Desired == state.DesiredRun {
			return &e.Value
		}
	}
	return nil
}

// CreateBackups queues the backups of parts, and then those of the cluster state, which the leader takes. Replicas stop
// one at a time, and services with the default policy together. base supplies the ID prefix, stack and trigger.
func CreateBackups(base Operation, parts []Part, leader string, now plan.Now) (item state.Item) {
	var groups [][]Part
	for _, p := range parts {
		if at := slices.IndexFunc(groups, p.joins); at >= 0 {
			groups[at] = append(groups[at], p)
		} else {
			groups = append(groups, []Part{p})
		}
	}
	for i, p := range parts {
		if p.Policy.ClusterState && !p.Policy.Default && (i == 0 || parts[i-1].Service != p.Service) {
			groups = append(groups, []Part{statePart(p, leader)})
		}
	}
	for i, group := range groups {
		op := base
		op.ID, op.Kind, op.Parts = fmt.Sprintf("%s-%02d", base.ID, i+1), Backup, group
		item = append(item, Create(op, now))
	}
	return item
}

// joins reports whether a part is saved during the same stop as a group of others.
func (p Part) joins(group []Part) bool {
	return !slices.ContainsFunc(group, func(o Part) bool {
		areDefaults := isPlainDefault(&p.Policy) && isPlainDefault(&o.Policy)
		return !areDefaults || o.Service == p.Service || o.isUnreachable != p.isUnreachable
	})
}

// reassignStateBackup hands a backup of the cluster state to the leader if its node is lost. That
// always happens in a cluster that is restored from such a backup, which contains its own operation.
func (p *planner) reassignStateBackup(op *Operation) (item state.Item, reassigned bool) {
	part := &op.Parts[0]
	if part.Replica != ClusterState || op.IsDecided() || IsReachable(p.v, part.Node) || !IsReachable(p.v, p.self) {
		return nil, false
	}
	item, part.Node = deleteReports(p.v, op), p.self
	return item, true
}

func (p *planner) newBackup(stack, trigger, subject string) Operation {
	id := api.VolumeOperationID(fmt.Sprint(trigger, subject, p.now.Log.UnixNano()))
	return Operation{ID: id, Kind: Backup, Trigger: trigger, Stack: stack}
}

// latest returns the newest operation that matches, or nil.
func (p *planner) latest(stack, trigger string, matches func(*Operation) bool) *Operation {
	for i := range slices.Backward(p.all) {
		if op := &p.all[i].Value; op.Stack == stack && op.Trigger == trigger && matches(op) {
			return op
		}
	}
	return nil
}

func (p *planner) mayRetry(last *Operation) bool {
	return last == nil || (last.IsDecided() && (last.Error == "" || p.hasPassed(last.Since.Add(retryDelay))))
}

// startScheduled handles each tick once. Ticks that pass without a leader result in one backup.
func (p *planner) startScheduled(name string) {
	wall := p.now.Wall.UTC()
	var together []Part // of the default policy
	var ticks state.Item
	for _, m := range membersOf(p.v, name) {
		service, spec, key := m.spec.Name, m.spec, m.key()
		if spec.Backup == nil {
			continue
		}
		e, known := histories.Get(p.v, key)
		h := e.Value
		var item state.Item
		isRunning := func(op *Operation) bool {
			hasService := slices.ContainsFunc(op.Parts, func(part Part) bool { return part.Service == service })
			return op.Kind == Backup && !op.IsDecided() && hasService
		}
		switch next := h.next(p.now, h.Tick); {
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
		case p.latest(name, Scheduled, isRunning) == nil:
			parts := slices.DeleteFunc(p.coverage.candidates(m), func(part Part) bool {
				return isScaledAway(p.v, key, spec, part)
			})
			if isPlainDefault(spec.Backup) {
				if p.coverage.hasNothingToSave(m) {
					h.Since = wall // nothing is overdue
				}
				h.Tick = wall
				together = append(together, parts...)
				ticks = append(ticks, histories.Put(key, e.Version, h))
				continue
			}
			if p.awaitsJob(name, parts) {
				continue
			}
			if item = CreateBackups(p.newBackup(name, Scheduled, key), parts, p.self, p.now); len(item) == 0 {
				h.Results = map[string]api.BackupResult{"": {Error: "the service has no volume that can be backed up"}}
			}
		}
		h.Tick = wall
		p.items = append(p.items, append(item, histories.Put(key, e.Version, h)))
	}
	if len(ticks) > 0 && !p.awaitsJob(name, together) {
		p.items = append(p.items, append(ticks, CreateBackups(p.newBackup(name, Scheduled, name), together, p.self, p.now)...))
	}
}

// awaitsJob reports whether a due backup would stop a running job, and then schedules the next check.
func (p *planner) awaitsJob(stack string, parts []Part) bool {
	op := &Operation{Kind: Backup, Stack: stack, Parts: withoutTooLarge(p.coverage.withoutLeftOut(stack, parts))}
	return wouldInterruptJob(p.v, op) && !p.hasPassed(p.now.Log.Add(jobPollInterval))
}

// isScaledAway reports whether a part belongs to a slot that no longer runs.
func isScaledAway(v *state.View, key string, spec *manifest.Service, part Part) bool {
	svc, _ := v.Services.Get(key)
	return !isGlobal(spec) && part.Slot > max(1, svc.Value.Replicas(spec))
}

// next returns the first tick after a time, or zero if there is none.
func (h history) next(now plan.Now, after time.Time) time.Time {
	if h.Cron == "" || now.Calendar == nil || after.IsZero() {
		return time.Time{}
	}
	return now.Calendar.Next(h.Cron, h.TimeZone, after)
}

func (p *planner) startBeforeUpdate(name string) {
	stack, _ := applied(p.v, name)
	gate, awaited := volumes.AwaitedGate(p.v, *stack)
	isSame := func(op *Operation) bool {
		return op.Kind == Backup && (!op.IsDecided() || op.Gate.Started.Equal(gate.Started))
	}
	if !awaited || !p.mayRetry(p.latest(name, Update, isSame)) {
		return
	}
	op := p.newBackup(name, Update, name)
	op.Parts = slices.DeleteFunc(PartsOf(p.v, name), func(part Part) bool { return !part.Policy.BeforeUpdate })
	if len(op.Parts) == 0 || p.isUpdatedByRestore(name) || p.v.IsEjected(name) {
		p.items = append(p.items, state.Item{state.UpdateGates.Set(name, gate)})
		return
	}
	op.Gate, op.Images = &gate, map[string]string{}
	for key, e := range p.v.Services.Below(name + "/") {
		op.Images[key[len(name)+1:]] = imagesOf(p.v.ServiceSpec(e.Value.Target))
	}
	p.items = append(p.items, state.Item{Create(op, p.now)})
}

func imagesOf(spec *manifest.Service) string {
	var images []string
	for i := range spec.Containers {
		images = append(images, spec.Containers[i].Reference())
	}
	return strings.Join(images, " ")
}

func (p *planner) startFinalSnapshots() {
	for key, e := range state.FinalSnapshots.All(p.v) {
		record, _ := p.v.Volumes.Get(key)
		vol := record.Value
		isSame := func(op *Operation) bool { return Key(op.Parts[0].Volumes[0]) == key }
		switch {
		case vol.Removing == nil: // forgotten
			p.items = append(p.items, state.Item{state.FinalSnapshots.Delete(key, e.Version)})
		case p.mayRetry(p.latest(vol.Stack, Prune, isSame)):
			op := p.newBackup(vol.Stack, Prune, key)
			op.Parts = []Part{{BackupOrigin: e.Value, Node: vol.Node, Slot: vol.Slot, Volumes: []state.Volume{vol}}}
			p.items = append(p.items, state.Item{Create(op, p.now)})
		}
	}
}

// recordBackup stores the results of a backup and releases what waited for it.
func (p *planner) recordBackup(op *Operation) (item state.Item) {
	if op.Trigger == Prune {
		return p.recordFinalSnapshot(op)
	}
	item = slices.Concat(p.renewStateBackups(op), p.followWithState(op), recordContent(p.v, op))
	current := PartsOf(p.v, op.Stack)
	for key, e := range histories.Below(p.v, op.Stack+"/") {
		if h := e.Value; h.addResults(op, key[len(op.Stack)+1:], current) {
			item = append(item, histories.Put(key, e.Version, h))
		}
	}
	if op.Gate != nil && op.Error == "" {
		item = append(item, state.UpdateGates.Set(op.Stack, *op.Gate))
		item = append(item, points.Set(op.Stack+"/"+op.ID, *op))
		if older := sorted(p.v, points, op.Stack+"/"); len(older) > state.KeepHistory {
			if older[0].Value.ID == neededPoint(p.v, op.Stack).ID {
				older = older[1:]
			}
			item = append(item, points.Delete(op.Stack+"/"+older[0].Value.ID, older[0].Version))
		}
	}
	return item
}

func (h *history) ensureMaps() {
	if h.Results == nil {
		h.Results = map[string]api.BackupResult{}
	}
	if h.Saved == nil {
		h.Saved = map[string][]state.Volume{}
	}
}

// addResults reports whether the operation concerns the service. It drops replicas that are gone.
func (h *history) addResults(op *Operation, service string, current []Part) (added bool) {
	h.ensureMaps()
	for _, part := range op.Parts {
		if part.Service != service {
			continue
		}
		isSaved := op.Error == "" && part.Snapshot.ID != ""
		if isSaved {
			h.enterRepository(part.Policy.Repository)
		}
		result, s := h.Results[part.Replica], part.Snapshot
		result.Error = op.Error
		result.IsUnreachable = op.IsUnreachable
		if isSaved {
			result.LastSuccess, result.Snapshot, result.Bytes, result.Suspect = s.Time, s.ID, s.Bytes, s.Suspect
			h.Saved[part.Replica] = part.Volumes
			h.Source = part.Source
			h.recordDump(part)
		}
		h.Results[part.Replica], added = result, true
	}
	maps.DeleteFunc(h.Results, func(replica string, _ api.BackupResult) bool {
		return !slices.ContainsFunc(current, func(p Part) bool {
			isState := replica == ClusterState && p.Policy.ClusterState
			if p.Policy.Default || !p.Policy.ClusterState { // another service may accompany it next time
				isState = replica == ClusterState && op.Parts[0].Replica == ClusterState
			}
			return p.Service == service && (p.Replica == replica || isState)
		})
	})
	maps.DeleteFunc(h.Saved, func(replica string, _ []state.Volume) bool { return h.Results[replica].Snapshot == "" })
	maps.DeleteFunc(h.Dumps, func(replica string, _ dumpRecord) bool { return h.Results[replica].Snapshot == "" })
	return added
}

// enterRepository forgets the successes of all replicas in an earlier repository.
func (h *history) enterRepository(name string) {
	for replica := range h.Results {
		h.Results[replica] = h.resultIn(name, replica)
	}
	h.Repository = name
}

// currentResult returns the result of a part without a success that is about other data: a volume that has since
// been replaced, or a copy that has been rejected.
func (h history) currentResult(p Part, rejected []string) api.BackupResult {
	result, saved := h.resultIn(p.Policy.Repository, p.Replica), h.Saved[p.Replica]
	isCurrent := func(vol state.Volume) bool {
		isSame := func(o state.Volume) bool { return volumes.ContainsVolume(vol, o) }
		return slices.ContainsFunc(p.Volumes, isSame) && (vol.Node == p.Node || !slices.Contains(rejected, vol.Node))
	}
	if len(saved)+len(rejected) > 0 && !slices.ContainsFunc(saved, isCurrent) {
		return api.BackupResult{Error: result.Error}
	}
	return result
}

func (p *planner) recordFinalSnapshot(op *Operation) state.Item {
	key := Key(op.Parts[0].Volumes[0])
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
		collect(Reports.OnNode(node).Key(""), func(id, _ string) bool {
			return p.v.Records.Ref(Operations.Key(id)) != nil
		})
	}
	exists := func(stack, _ string) bool { return p.v.Stacks.Ref(stack) != nil }
	collect(points.Key(""), exists)
	collect(sizes.Key(""), func(node, rest string) bool { return p.v.Volumes.Has(node + "/" + rest) })
	collect(failedRollbacks.Key(""), func(stack, _ string) bool {
		e, ok := failedRollbacks.Get(p.v, stack)
		return ok && e.Value.IsRolledBack(p.v)
	})
	collect(state.UpdateGates.Key(""), exists)
	collect(AbsentSnapshots.Key(""), func(name, _ string) bool { return p.v.Records.Ref(Repositories.Key(name)) != nil })
}
