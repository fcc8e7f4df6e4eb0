package schedule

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
	service string
	Held
	by int
}

// verb is the kind of a step.
type verb int

const (
	adjusted verb = iota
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
	case adjusted:
		b.Adjust(s.service, s.Held, -s.by)
	case published:
		b.publish(b.at[s.Node], s.service, s.Spec, -s.by)
	case failed:
		if all := b.failing[s.service]; len(all) > 1 {
			b.failing[s.service] = all[:len(all)-1]
		} else {
			delete(b.failing, s.service)
		}
	}
}
