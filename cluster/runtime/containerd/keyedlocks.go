package containerd

import (
	"context"
	"sync"
)

// keyedLocks has a mutex for each key. With it, concurrent pulls download and unpack a shared layer once.
type keyedLocks struct{ held sync.Map } // key -> channel that Unlock closes

func (l *keyedLocks) Lock(ctx context.Context, key string) error {
	mine := make(chan struct{})
	for {
		other, isHeld := l.held.LoadOrStore(key, mine)
		if !isHeld {
			return nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *keyedLocks) Unlock(key string) {
	if mine, isHeld := l.held.LoadAndDelete(key); isHeld {
		close(mine.(chan struct{}))
	}
}
