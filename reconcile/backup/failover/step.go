package failover

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// replaceAfter is how long the node with a copy may be gone, as for a reboot, before another gets a new copy.
	replaceAfter = 2 * time.Minute
	// eventOffset separates the keys of these events from those of plans, nodes and volume operations.
	eventOffset = 8000
)

// planner is the state of one call of Step.
type planner struct {
	v     *state.View
	now   plan.Now
	all   []state.Entry[volumes.Standby]
	items []state.Item
	wake  time.Time
}

// Step returns the next changes, and the log time at which to call it again if nothing changes. stacks lists those
// with a policy. No other decision may be proposed between taking the view and proposing the items.
func Step(v *state.View, now plan.Now, stacks []string) (items []state.Item, wake time.Time) {
	p := planner{v: v, now: now}
	for _, e := range volumes.Standbys.All(v) {
		p.all = append(p.all, e)
	}
	missing := wanted(v, stacks)
	for _, e := range p.all {
		s := e.Value
		var want *volumes.Standby
		if at := slices.IndexFunc(missing, s.HasSameData); at >= 0 && s.IsActive() && s.Replaces == "" {
			want = new(missing[at])
			missing = slices.Delete(missing, at, at+1)
		}
		p.advance(e, want)
	}
	if len(missing) > 0 && volumes.Standbys.HasUnreadable(v) { // it may be the standby that seems to be missing
		missing = nil
	}
	for _, s := range missing {
		p.create(s)
	}
	p.collectReports()
	p.collectUndone()
	return p.items, p.wake
}

// hasPassed reports whether a log time has come, and otherwise schedules a wakeup for it.
func (p *planner) hasPassed(at time.Time) bool {
	if !p.now.Log.Before(at) {
		return true
	}
	p.wake = plan.Earlier(p.wake, at)
	return false
}

func (p *planner) create(s volumes.Standby) {
	if slices.ContainsFunc(p.all, func(e state.Entry[volumes.Standby]) bool {
		return (e.Value.IsActive() || e.Value.Phase == volumes.StandbyInstalling) && e.Value.Volumes.Overlaps(s.Volumes)
	}) {
		return
	}
	s.To, _ = ChooseNode(p.v, &s)
	p.add(s)
}

func (p *planner) add(s volumes.Standby) { p.items = append(p.items, p.insert(s)) }

// insert returns the change that stores a new standby.
func (p *planner) insert(s volumes.Standby) state.Item {
	s.ID = fmt.Sprintf("%.12s", manifest.Hash([]any{volumes.Key(s.Volumes[0]), p.v.Index, p.now.Wall}))
	s.Since = p.now.Log
	return state.Item{volumes.Standbys.Put(s.ID, 0, s)}
}

// advance moves a standby to its next phase if it can. want is what its stack asks for now, or nil.
func (p *planner) advance(e state.Entry[volumes.Standby], want *volumes.Standby) {
	s := e.Value
	var item state.Item
	isOver := s.Progress(p.v).Done || p.v.Nodes.Ref(s.Worker()) == nil
	if s.IsActive() {
		s.Restored = s.LastRestore(p.v)
	}
	switch s.Phase {
	case volumes.StandbyCopying:
		if s.Replaces != "" {
			p.followPredecessor(&s)
		} else {
			p.maintain(&s, want)
		}
	case volumes.StandbyCatchingUp:
		item = p.catchUp(&s)
	case volumes.StandbyPreparing:
		item = p.decide(&s)
	case volumes.StandbyInstalling:
		isGivenUp := !isRecorded(p.v, s.Volumes.On(s.To)) // by an operator
		if s.Progress(p.v).Done || isGivenUp {
			s.Phase = volumes.StandbyRetiring
		}
		if s.Phase == volumes.StandbyRetiring && s.Failover.Switch && !isGivenUp && !nodes.IsLost(p.v, s.From()) {
			item = p.reverse(&s)
		}
	case volumes.StandbyRetiring, volumes.StandbyRetired:
		old, _ := volumes.StandbyReports.OnNode(s.From()).Get(p.v, s.ID)
		isReused := s.Phase == volumes.StandbyRetiring && isOver && s.Failover.Switch && len(old.Value.OldData) == 0
		if p.v.Nodes.Ref(s.From()) == nil || isReused { // a loss stays on record even if no old data was found
			s.Phase = ""
		} else if isOver {
			s.Phase = volumes.StandbyRetired
		}
	case volumes.StandbyDiscarding, volumes.StandbyDropping:
		if isOver {
			s.Phase = ""
		}
	}
	if s.Phase != e.Value.Phase {
		s.Since = p.now.Log
	}
	switch item = slices.Concat(item, syncHolds(p.v, &s), syncCovers(p.v, &s)); {
	case s.Phase == "":
		p.items = append(p.items, append(item, volumes.Standbys.Delete(s.ID, e.Version)))
	case len(item) > 0 || !reflect.DeepEqual(s, e.Value):
		p.items = append(p.items, append(item, volumes.Standbys.Put(s.ID, e.Version, s)))
	}
}

func isRecorded(v *state.View, group volumes.Group) bool {
	return !slices.ContainsFunc(group, func(vol state.Volume) bool {
		e := v.Volumes.Ref(volumes.Key(vol))
		return e == nil || e.Value.Removing != nil
	})
}

// maintain keeps a copy on a suitable node, and begins an automatic failover or the switchover of a drain.
func (p *planner) maintain(s, want *volumes.Standby) {
	isLost := nodes.IsLost(p.v, s.From())
	if want != nil {
		s.Stack, s.Service, s.Policy = want.Stack, want.Service, want.Policy
	}
	if want != nil || IsLastCopy(p.v, s) {
		s.Unwanted = time.Time{}
	}
	p.noteStop(s)
	switch {
	case p.isSuperseded(s):
		s.Phase = volumes.StandbyDropping
	case want == nil && s.Copy(p.v).Taken.IsZero() && s.Reverses == "": // it has nothing, and would block a new standby
		s.Phase = volumes.StandbyDropping
	case IsLastCopy(p.v, s): // it stays even if Git no longer asks for it
		if isLost && want != nil && s.Policy.Automatic && CheckAutomatic(p.v, p.now, s) == "" &&
			(s.Failure == "" || p.hasPassed(s.Since.Add(retryDelay))) {
			s.Phase, s.Failover = volumes.StandbyPreparing, volumes.Failover{FromLost: true}
		}
	case want == nil:
		if p.isDispensable(s) {
			s.Phase = volumes.StandbyDropping
		}
	case s.To == "":
		s.To, _ = ChooseNode(p.v, s)
	case !p.switchIfDrained(s):
		p.relocate(s)
	}
}

// isMisplaced reports whether the node with the copy cannot take over, and is not expected to soon.
func (p *planner) isMisplaced(s *volumes.Standby) bool {
	if p.isInMaintenance(s) {
		return false
	}
	if at, isLost := volumes.LostAt(p.v, s.To); isLost {
		return p.hasPassed(at.Add(replaceAfter))
	}
	return p.isUnfit(s)
}

// ChooseNode returns the node for a new copy, or why there is none. It prefers those that run no task of the service,
// and then those with the fewest volumes.
func ChooseNode(v *state.View, s *volumes.Standby, except ...string) (node, why string) {
	if why = checkPortable(v, s); why != "" {
		return "", why
	}
	tasks := map[string]int{}
	for _, t := range v.TasksOf(state.ServiceKey(s.Stack, s.Service)) {
		tasks[t.Value.Node]++
	}
	nodes := slices.DeleteFunc(workflow.DestinationsOf(v, s.Volumes), func(id string) bool { return slices.Contains(except, id) })
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(tasks[a], tasks[b]) })
	for _, id := range nodes {
		n, _ := v.Nodes.Get(id)
		unfit := workflow.CheckDestination(v, s.Volumes, id)
		switch {
		case unfit != "":
		case n.Value.Restricted || n.Value.Stuck != "" || n.Value.Joining():
			unfit = v.NodeName(id) + " is restricted, stuck or still joining"
		case hasUnretiredData(v, id, s.Volumes):
			unfit = v.NodeName(id) + " has not set its old data aside yet"
		default:
			return id, ""
		}
		why = cmp.Or(why, unfit)
	}
	return "", cmp.Or(why, "there is no other node")
}

func hasUnretiredData(v *state.View, node string, group volumes.Group) bool {
	for _, e := range volumes.Standbys.All(v) {
		if s := &e.Value; s.Phase == volumes.StandbyRetiring && s.From() == node && s.Volumes.Overlaps(group) {
			return true
		}
	}
	return false
}

// checkPortable returns why the data cannot be used on any other node, or "".
func checkPortable(v *state.View, s *volumes.Standby) string {
	for _, vol := range s.Volumes {
		if !volumes.IsPortable(&appliedRelease(v, vol.Stack).Stack, vol) {
			return vol.Name + " is a host path or device"
		}
		if data.RoleOf(v, vol) == data.CopySplit {
			return vol.Name + " has several copies; see `gitopsctl volume choose`"
		}
	}
	return ""
}

// syncHolds returns the changes that keep the services stopped during a failover, and only then.
func syncHolds(v *state.View, s *volumes.Standby) (item state.Item) {
	owner, want := "standby-"+s.ID, map[string]state.Hold{}
	switch {
	case s.Phase == volumes.StandbyPreparing && !s.Failover.FromLost:
		want = workflow.HoldsOf(v, s.Volumes, s.Stack)
	case s.Phase == volumes.StandbyInstalling && isRecorded(v, s.Volumes.On(s.To)):
		want = workflow.HoldsOf(v, s.Volumes.On(s.To), s.Stack)
	case s.Phase == volumes.StandbyInstalling: // the same item moves the records
		want = workflow.HoldsOf(v, s.Volumes, s.Stack)
	}
	for name, e := range state.Holds.All(v) {
		if stack, by, _ := strings.Cut(name, "/"); by == owner && want[stack].Targets == nil {
			item = append(item, state.Holds.Delete(name, e.Version))
		}
	}
	for _, stack := range state.Keys(want) {
		name, hold := state.HoldName(stack, owner), want[stack]
		hold.Reason = state.Reason{ID: catalog.StandbyFailingOver, Message: "stopped for the " + s.Failover.Kind() + " of " + s.Name()}
		if s.Phase == volumes.StandbyInstalling && stack == s.Stack {
			hold.Volumes = nil
			for _, vol := range s.Volumes.On(s.To) {
				hold.Volumes = append(hold.Volumes, volumes.Key(vol))
			}
		}
		if e, _ := state.Holds.Get(v, name); !reflect.DeepEqual(e.Value, hold) {
			item = append(item, state.Holds.Put(name, e.Version, hold))
		}
	}
	return item
}

// collectReports deletes the reports on standbys that are gone.
func (p *planner) collectReports() {
	for key, e := range p.v.Records.Below("node/") {
		node, _ := state.RecordNode(key)
		id, isReport := strings.CutPrefix(key, volumes.StandbyReports.OnNode(node).Key(""))
		if isReport && p.v.Records.Ref(volumes.Standbys.Key(id)) == nil {
			p.items = append(p.items, state.Item{volumes.StandbyReports.OnNode(node).Delete(id, e.Version)})
		}
	}
}
