package cluster

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// unreadableRecords tracks the records that this build cannot decode. It decodes each version of a record once.
type unreadableRecords struct {
	mu    sync.Mutex
	index uint64 // of the last view that was checked
	keys  map[string]bool
}

// find returns the sorted keys of the unreadable records in the newest view that it was given.
func (u *unreadableRecords) find(v *state.View) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if v.Index > u.index {
		changed, complete := v.Since(u.index, "records")
		if !complete || u.keys == nil {
			changed, u.keys = v.Records.Keys(), map[string]bool{}
		}
		for _, key := range changed {
			if e := v.Records.Ref(key); e != nil && !e.Value.IsReadable(key) {
				u.keys[key] = true
			} else {
				delete(u.keys, key)
			}
		}
		u.index = v.Index
	}
	return slices.Sorted(maps.Keys(u.keys))
}

// notices returns one notice for each unreadable hold, and one for all other unreadable records.
func (u *unreadableRecords) notices(v *state.View) (out []api.Notice) {
	add := func(stack, message, action string) {
		out = append(out, api.Notice{
			Stack: stack, Reason: state.Reason{ID: catalog.RecordUnreadable, Message: message},
			Severity: api.SeverityError, Action: "upgrade all nodes to the same version; if this remains, " + action,
		})
	}
	var others []string
	for _, key := range u.find(v) {
		name, isHold := strings.CutPrefix(key, state.Holds.Key(""))
		if !isHold {
			others = append(others, key)
			continue
		}
		stack, _, _ := strings.Cut(name, "/")
		add(stack, stack+" is held by the unreadable record "+key,
			"check `gitopsctl volume operations`, then run `gitopsctl start "+stack+"`")
	}
	if len(others) > 0 {
		add("", "cannot read "+state.Count(len(others), "record")+" of the cluster state: "+state.ListSome(others),
			"see `gitopsctl explain "+catalog.RecordUnreadable+"`")
	}
	return out
}
