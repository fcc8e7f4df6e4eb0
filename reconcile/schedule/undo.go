package schedule

import "github.com/gitopsd/gitopsd/sync/manifest"

// Try starts to record changes so that Undo can revert them.
func (b *Board) Try() { b.trying = true }

// Undo reverts all changes since Try, in reverse order, and stops recording.
func (b *Board) Undo() {
	b.closeQuery()
	b.trying = false
	for i := len(b.tried) - 1; i >= 0; i-- {
		b.tried[i].undo(b)
	}
	b.tried = nil
	if len(b.classes) > keepClasses { // includes entries of removed services
		clear(b.classes)
		clear(b.trees)
	}
}

// keepClasses bounds the cache of static filter results.
const keepClasses = 1000

// step is a recorded change of the board.
type step struct {
	verb    verb
	node    string
	service string
	spec    *manifest.Service
}

// verb is the kind of a step.
type verb int

const (
	took verb = iota
	released
	held
	left
	published
	failed
)

func (b *Board) record(s step) {
	if b.trying {
		b.tried = append(b.tried, s)
	}
}

func (s step) undo(b *Board) {
	switch s.verb {
	case took:
		b.Release(s.node, s.service, s.spec)
	case released:
		b.Take(s.node, s.service, s.spec)
	case held:
		b.Leave(s.node, s.service, s.spec)
	case left:
		b.Hold(s.node, s.service, s.spec)
	case published:
		b.publish(b.at[s.node], s.service, s.spec, -1)
	case failed:
		if all := b.failing[s.service]; len(all) > 1 {
			b.failing[s.service] = all[:len(all)-1]
		} else {
			delete(b.failing, s.service)
		}
	}
}
