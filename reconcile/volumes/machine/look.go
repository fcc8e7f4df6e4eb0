package machine

import (
	"reflect"

	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Looker returns the stored findings for one stack during one decision, and notes which of them were needed.
type Looker struct {
	View  *state.View
	Stack string
	// Found replaces the stored findings, if it is set.
	Found state.HostLook

	needed state.HostLook
	misses int // counts the needed findings that are missing
}

// at returns what a node has at a path. That is [state.NotAsked] until the leader has asked.
func (l *Looker) at(node, name string) state.Finding {
	if nodes.IsAbsent(l.View, node) {
		return state.NoAnswer
	}
	if l.needed == nil {
		l.needed = state.HostLook{}
	}
	if l.Found == nil {
		stored, _ := state.HostLooks.Get(l.View, l.Stack)
		l.Found = stored.Value
	}
	found := l.Found[node][name]
	l.needed.Set(node, name, found)
	if found == state.NotAsked {
		l.misses++
	}
	return found
}

// Needed returns the findings that the decision has needed so far.
func (l *Looker) Needed() state.HostLook { return l.needed }

// Change returns the change, if any, after which the stack's record has exactly the needed findings.
func (l *Looker) Change() state.Item {
	stored, exists := state.HostLooks.Get(l.View, l.Stack)
	switch {
	case len(l.needed) == 0 && exists:
		return state.Item{state.HostLooks.Delete(l.Stack, stored.Version)}
	case len(l.needed) == 0, reflect.DeepEqual(l.needed, stored.Value):
		return nil
	}
	return state.Item{state.HostLooks.Put(l.Stack, stored.Version, l.needed)}
}
