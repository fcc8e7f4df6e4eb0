package store

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Checkpoint takes a snapshot now. A follower that needs a snapshot then starts from the current
// state and never sees an earlier one.
func (s *Store) Checkpoint() error {
	r := s.raft.Load()
	if r == nil {
		return fmt.Errorf("take a snapshot: %w", ErrNoQuorum)
	}
	if err := r.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return fmt.Errorf("take a snapshot: %w", err)
	}
	return nil
}
