package membership

import (
	"slices"
	"testing"
)

// A rotation of the gossip's key goes through steps at each of which a node that is one step behind or ahead is understood.
func TestGossipRotation(t *testing.T) {
	ring := Keyring{Keys: [][]byte{newGossipKey()}}
	steps := []Keyring{ring, ring.startRotation()}
	for next, on := steps[1].nextStep(); on; next, on = next.nextStep() {
		steps = append(steps, next)
	}
	last := steps[len(steps)-1]
	if len(last.Keys) != 1 || slices.Equal(last.Keys[0], ring.Keys[0]) {
		t.Errorf("the rotation ended with %d keys, or the old one", len(last.Keys))
	}
	reads := func(r Keyring, key []byte) bool {
		return slices.ContainsFunc(r.Keys, func(k []byte) bool { return slices.Equal(k, key) })
	}
	for i := range steps[1:] {
		before, after := steps[i], steps[i+1]
		if !reads(before, after.Keys[0]) || !reads(after, before.Keys[0]) {
			t.Errorf("from step %d to %d nodes don't understand each other", i, i+1)
		}
	}
	if again := steps[2].startRotation(); !reads(steps[2], again.Keys[0]) || again.Turn != 1 {
		t.Error("a rotation that begins before the last one ended is not understood")
	}
}
