package processwatch

import (
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

const (
	// killMemory is how long the cause of a kill is kept. A container that is not restarted shows it for that long.
	killMemory = 24 * time.Hour
	// killedCode is the exit code after SIGKILL.
	killedCode = 137
)

// kills remembers why containers were killed, for the reports of their tasks.
type kills struct{ byContainer sync.Map }

type kill struct {
	program string
	at      time.Time
}

func (k *kills) add(container, program string) {
	entry := &kill{program, time.Now()}
	k.byContainer.Store(container, entry)
	time.AfterFunc(killMemory, func() { k.byContainer.CompareAndDelete(container, entry) })
}

// programOf returns the program for which an exited container was killed, or "". Container IDs can be reused.
func (k *kills) programOf(c runtime.Container) string {
	stored, _ := k.byContainer.Load(c.ID)
	if entry, ok := stored.(*kill); ok && c.ExitCode == killedCode && c.ExitedAt.Sub(entry.at) < time.Minute {
		return entry.program
	}
	return ""
}
