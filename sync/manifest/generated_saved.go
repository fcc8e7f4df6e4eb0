package manifest

import (
	"bytes"
	"encoding/json"
	"slices"
)

// This file selects the values that a volume snapshot keeps, and those that its restore brings back.

// SavedValues is the values that accompany the snapshot of a service.
type SavedValues struct {
	Releases map[string]GeneratedRelease `json:"releases"`
	States   map[string]json.RawMessage  `json:"states"`
}

// Save returns the values of a service's release, and of the releases without data of their own, which may keep theirs
// in that service. It returns nil if there are none.
func (m *GeneratedMemory) Save(service string) *SavedValues {
	out, own := &SavedValues{Releases: map[string]GeneratedRelease{}, States: map[string]json.RawMessage{}}, m.ReleaseOf(service)
	for _, key := range sortedKeys(m.Releases) {
		if r := m.Releases[key]; r.HasValues && (key == own || len(r.Data) == 0 && !r.IsRemoved) {
			out.Releases[key], out.States[key] = r, m.States[key]
		}
	}
	if len(out.Releases) == 0 {
		return nil
	}
	return out
}

// RestoredValues is the change of one release by a restore.
type RestoredValues struct {
	Do, Undo GeneratedEdit
	Names    []string // of the keys that change
}

// Restore returns the changes that give a service the values that were saved with the service from. The other
// releases get theirs only with isRebuild. lost names the saved Secrets or releases that nothing can take.
func (m *GeneratedMemory) Restore(saved *SavedValues, from, service string, isRebuild bool) (out []RestoredValues, lost []string) {
	for _, key := range sortedKeys(saved.Releases) {
		was, into := saved.Releases[key], key
		isOwn := slices.Contains(was.Services, from)
		if isOwn {
			into = m.ReleaseOf(service)
		}
		now := m.Releases[into]
		if !now.HasValues || now.Chart != was.Chart || !isOwn && (!isRebuild || now.IsRemoved || len(now.Data) > 0) {
			if isOwn {
				lost = append(lost, "release "+key)
			}
			continue
		}
		renames, missing := matchSecrets(was.Secrets, now.Secrets)
		for _, secret := range missing {
			lost = append(lost, "Secret "+secret)
		}
		names := changedKeys(was, now, renames)
		if len(names) > 0 || hasOtherResults(saved.States[key], m.States[into]) {
			same, _ := matchSecrets(now.Secrets, now.Secrets)
			out = append(out, RestoredValues{
				Do:    GeneratedEdit{Into: into, Restore: &Inheritance{State: saved.States[key], Renames: renames}},
				Undo:  GeneratedEdit{Into: into, Restore: &Inheritance{State: m.States[into], Renames: same}},
				Names: names,
			})
		}
	}
	return out, lost
}

func changedKeys(was, now GeneratedRelease, renames map[string]string) (names []string) {
	for _, old := range sortedKeys(renames) {
		before, after := was.Secrets[old], now.Secrets[renames[old]]
		for _, key := range intersect(before.Generated, after.Generated) {
			if !bytes.Equal(before.Data[key], after.Data[key]) {
				names = append(names, GeneratedName(renames[old], key))
			}
		}
	}
	return names
}

func hasOtherResults(a, b json.RawMessage) bool {
	was, now := randomResults(a), randomResults(b)
	return slices.ContainsFunc(sortedKeys(was), func(call string) bool {
		var x, y any
		isBoth := json.Unmarshal(was[call], &x) == nil && json.Unmarshal(now[call], &y) == nil
		return isBoth && !bytes.Equal(Canonical(x), Canonical(y))
	})
}
