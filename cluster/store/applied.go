package store

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

// The commit index in the log store lags one batch behind, because a batch is stored before it is committed. An agent
// that restarted from there would undo what it had done for that batch, and send traffic to a stopped task again. So
// the index and term of the last applied entry are written to a file before its view is published.
//
// The file is not synced, which would double the cost of an entry. It survives a kill. A power cut may lose its last
// writes, but also ends the tasks and network rules that were based on them.

const appliedFileSize = 16

func (s *Store) appliedFile() string { return filepath.Join(s.opts.Dir, "applied") }

// saveApplied overwrites the file in place, which needs no free space. After a failure it names an earlier entry.
func (s *Store) saveApplied(entry *raft.Log) {
	data := binary.BigEndian.AppendUint64(indexKey(entry.Index), entry.Term)
	_ = overwrite(s.appliedFile(), data)
}

// SyncApplied makes the current view survive a power cut, for a node that is about to do what cannot be taken back.
func (s *Store) SyncApplied() error {
	return errors.Join(durable.Sync(s.appliedFile()), durable.Sync(s.opts.Dir))
}

// savedApplied returns the index that saveApplied wrote last, or 0 unless the log has that entry. By Raft's Log
// Matching property, an entry with the same index and term has the same entries before it, so all are committed.
func (s *Store) savedApplied() uint64 {
	data, err := os.ReadFile(s.appliedFile())
	if err != nil || len(data) != appliedFileSize {
		return 0
	}
	index := binary.BigEndian.Uint64(data)
	term := binary.BigEndian.Uint64(data[8:])
	var entry raft.Log
	if err := s.logs.GetLog(index, &entry); err != nil || entry.Term != term {
		return 0
	}
	return index
}

// lastCommitted returns the highest index in the log that the directory proves to be committed.
func (s *Store) lastCommitted() uint64 { return max(s.logs.committed(), s.savedApplied()) }

// overwrite writes the start of a file without truncating it, so that a crash leaves the old content or the new one.
func overwrite(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
