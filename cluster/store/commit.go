package store

import (
	"sync"

	"github.com/hashicorp/raft"
)

// Raft keeps its commit index in memory only. The log store writes it in the transaction of each batch of entries, so
// that Store.replay can rebuild the state without a leader.

// commitIndexFor returns the commit index to write with a batch that ends in last, or 0 if none is known. Raft calls
// the log store from its main loop, so the role and the commit index belong to this batch.
func (s *Store) commitIndexFor(last *raft.Log) uint64 {
	if r := s.raft.Load(); r != nil && r.State() == raft.Leader {
		return r.CommitIndex()
	}
	return s.incoming.leaderCommit(last)
}

// incomingAppends remembers the leader's commit index of the AppendEntries requests that Raft may be processing.
//
// Raft stores a request's entries only after it has checked the term and that the preceding log matches the leader's.
// A request is therefore identified by the address of its last entry: a rejected one never reaches the log store, and
// its commit index is never used.
type incomingAppends struct {
	mu       sync.Mutex
	requests [2]incomingAppend // the one that Raft received last, and the one that waits for it
}

type incomingAppend struct {
	last   *raft.Log
	commit uint64
}

func (in *incomingAppends) leaderCommit(last *raft.Log) uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, req := range in.requests {
		if req.last == last {
			return req.commit
		}
	}
	return 0
}

// relay passes requests to Raft until done is closed. The channel to must be unbuffered.
func (in *incomingAppends) relay(from <-chan raft.RPC, to chan<- raft.RPC, done <-chan struct{}) {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-from:
		case <-done:
			return
		}
		if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && len(req.Entries) > 0 {
			in.mu.Lock()
			in.requests[0] = in.requests[1]
			in.requests[1] = incomingAppend{req.Entries[len(req.Entries)-1], req.LeaderCommitIndex}
			in.mu.Unlock()
		}
		select {
		case to <- rpc:
		case <-done:
			return
		}
	}
}
