package sealedvalues

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file stores the values that charts generate. See [manifest.GeneratedMemory].

// editsPrefix starts the names of the secrets that hold one [manifest.GeneratedEdit] each: SOURCE/STACK/ID.
const editsPrefix = ".generated/"

// EditsOf returns the name prefix of a stack's edits.
func EditsOf(source, stack string) string { return editsPrefix + source + "/" + stack + "/" }

// QueuedEdit is a sealed edit.
type QueuedEdit struct {
	state.Entry[state.Secret]
	Source, Stack, ID string
}

// QueuedEdits returns the edits of all stacks, the oldest of each stack first.
func QueuedEdits(v *state.View) (out []QueuedEdit) {
	for name, e := range v.Secrets.Below(editsPrefix) {
		if parts := strings.SplitN(name[len(editsPrefix):], "/", 3); len(parts) == 3 {
			out = append(out, QueuedEdit{e, parts[0], parts[1], parts[2]})
		}
	}
	return out
}

// QueueEdit returns the change that has the next rendering of a stack apply an edit.
func (store *Store) QueueEdit(source, stack string, edit manifest.GeneratedEdit) (state.Change, error) {
	id := fmt.Sprintf("%020d", store.Now().Log.UnixNano())
	sealed, err := store.SealJSON(EditsOf(source, stack)+id, edit)
	return state.Put(sealed.Name, 0, sealed), err
}

// MemoryOwner returns the source that the generated values under a stack's name belong to, or "".
func MemoryOwner(v *state.View, stack string) string {
	if former, ok := state.FormerOwners.Get(v, stack); ok { // a blocked namesake already has an entry
		return former.Value
	}
	e, _ := v.Stacks.Get(stack)
	return e.Value.Source
}

// RememberedStacks returns the stacks that have a memory, including removed ones.
func RememberedStacks(v *state.View) (stacks []string) {
	for name := range v.Secrets.Below(manifest.SealedPrefix) {
		if stack, _, _ := strings.Cut(name[len(manifest.SealedPrefix):], "/"); name == manifest.RememberedName(stack) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// Memory unseals the memory of a stack, which is empty if there is none.
func (store *Store) Memory(v *state.View, stack string) (*manifest.GeneratedMemory, error) {
	m := &manifest.GeneratedMemory{}
	if e, ok := v.Secrets.Get(manifest.RememberedName(stack)); ok {
		return m, store.Decode(e.Value, m)
	}
	return m, nil
}

// generatedValues unseals the memories and edits of one source. A preview has its own, and no data worth an approval.
func (store *Store) generatedValues(source string) (out manifest.GeneratedValues, err error) {
	v := store.View()
	_, number, isPreview := strings.Cut(source, "#")
	out.Memories, out.Edits, out.Data = map[string][]byte{}, map[string]map[string][]byte{}, map[string]bool{}
	for _, stack := range RememberedStacks(v) {
		if MemoryOwner(v, stack) != source {
			continue
		}
		sealed := v.Secrets.Ref(manifest.RememberedName(stack)).Value
		if isPreview {
			stack = strings.TrimSuffix(stack, "-pr-"+number)
		}
		if out.Memories[stack], err = store.Open(sealed); err != nil {
			return out, fmt.Errorf("read the generated values of stack %s: %w", stack, err)
		}
	}
	for _, e := range QueuedEdits(v) {
		if e.Source != source {
			continue
		}
		if out.Edits[e.Stack] == nil {
			out.Edits[e.Stack] = map[string][]byte{}
		}
		if out.Edits[e.Stack][e.ID], err = store.Open(e.Value); err != nil {
			return out, fmt.Errorf("read the generated values of stack %s: %w", e.Stack, err)
		}
	}
	if isPreview || len(out.Memories) == 0 {
		return out, nil
	}
	for _, e := range v.Volumes.All() {
		name := e.Value.Name
		if e.Value.Kind == manifest.MountAnonymous { // STACK/SERVICE.SLOT/CLAIM
			name = e.Value.Stack + "/" + e.Value.Service
		}
		out.Data[manifest.DataKey(e.Value.Kind, name)] = true
	}
	return out, nil
}

// ValueRef returns the reference of a value that a revision supplies. What a memory only describes does not count.
func (store *Store) ValueRef(ctx context.Context, stack, name string, value []byte) (string, error) {
	if name == manifest.RememberedName(stack) {
		value = manifest.MemoryEssence(value)
	}
	return store.Ref(ctx, name, value)
}

// awaitsApproval reports whether a stack would use data with other generated values, and nobody has approved that.
// Its memory must not be stored yet, because the next rendering would take it for the truth.
func awaitsApproval(v *state.View, source, stack string, b *manifest.Bundle) bool {
	e, _ := v.Sources.Get(source)
	held, _ := v.Stacks.Get(stack)
	isApproved := e.Value.Approved == b.Revision.Commit && !held.Value.Wanted.IsHeld() || isApprovedAsShown(&held.Value)
	return !isApproved && slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool {
		return p.Stack == stack && p.Rule == manifest.RuleGeneratedLost
	})
}

// isApprovedAsShown reports whether a user has approved a stack that was held for its generated values.
func isApprovedAsShown(s *state.Stack) bool {
	return s.IsHoldApproved() && slices.ContainsFunc(s.Wanted.Reasons, func(why state.Reason) bool {
		return why.ID == manifest.RuleGeneratedLost
	})
}

// updateMemory stores a memory whose reference is unchanged. SetAt remains the time of the last change of a value.
func (store *Store) updateMemory(ctx context.Context, stack string, have state.Entry[state.Secret], value []byte) error {
	if stored, err := store.Open(have.Value); err != nil || bytes.Equal(stored, value) && have.Value.Stack == stack {
		return err
	}
	sealed, err := seal.Seal(have.Value.Name, value, store.Recipients(have.Value.Name))
	if err != nil {
		return err
	}
	sealed.Ref, sealed.Stack, sealed.SetAt = have.Value.Ref, stack, preservedSetTime(store.View(), have)
	_, err = store.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{{state.Set(sealed.Name, sealed)}}})
	return err
}

// HasDeployedMemory reports whether a stack has no queued edit, and its applied release has the stored values.
func HasDeployedMemory(v *state.View, stack string) bool {
	e, _ := v.Stacks.Get(stack)
	for range v.Secrets.Below(EditsOf(e.Value.Source, stack)) {
		return false
	}
	if e.Value.Applied == nil {
		return false
	}
	release, _ := v.Releases.Get(e.Value.Applied.Release)
	memory, _ := v.Secrets.Get(manifest.RememberedName(stack))
	return slices.ContainsFunc(release.Value.Stack.Secrets, func(s manifest.Secret) bool {
		return s.Name == memory.Value.Name && s.Ref == memory.Value.Ref
	})
}
