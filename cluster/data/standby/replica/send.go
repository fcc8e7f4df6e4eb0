// Package replica keeps a crash-consistent copy of several trees on another node.
//
// A pass is a multipart stream. It has the changes of each tree while it is in use, then those made meanwhile, and then
// a [Summary]. The sender reads the second set during a pause, into a local spool, so the network never prolongs a pause.
// The receiver stores a whole pass in a journal before it changes the copy, so an interrupted pass leaves the previous
// copy usable, and an interrupted update can be completed without the sender.
package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"mime/multipart"
	"os"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
)

// Summary ends a pass.
type Summary struct {
	// Delay is the time from Source.Asked until just before the pause. The copy has all writes up to then.
	Delay time.Duration `json:"delay"`
	Pause time.Duration `json:"pause"`
}

// Source is the original.
type Source struct {
	// Trees each call a function with a path to one tree.
	Trees []func(func(root string) error) error
	// Pause calls a function while nothing writes to the trees, and returns the length of the pause.
	Pause func(context.Context, func(context.Context) error) (time.Duration, error)
	// SpoolDir holds the changes that are read during the pause, if they are many.
	SpoolDir string
	Asked    time.Time
}

// Send writes the pass with a name to a receiver whose trees have the indexes in base. It returns their next indexes.
func (s Source) Send(ctx context.Context, w io.Writer, name string, base []*filetree.Index) ([]*filetree.Index, error) {
	parts := multipart.NewWriter(w)
	if err := parts.SetBoundary(name); err != nil {
		return nil, err
	}
	next, err := s.sendParts(ctx, parts, base)
	if err != nil { // an aborted connection would not tell the receiver why
		if _, failed := parts.CreatePart(map[string][]string{failureHeader: {quoteFailure(err)}}); failed == nil {
			_ = parts.Close() // the stream itself may be what failed
		}
		return nil, err
	}
	return next, parts.Close()
}

func (s Source) sendParts(
	ctx context.Context, parts *multipart.Writer, base []*filetree.Index,
) ([]*filetree.Index, error) {
	next := make([]*filetree.Index, len(s.Trees))
	for i, read := range s.Trees {
		part, err := parts.CreatePart(nil)
		if err != nil {
			return nil, err
		}
		if err := read(func(root string) (err error) {
			next[i], err = base[i].Send(ctx, part, root, true)
			return err
		}); err != nil {
			return nil, err
		}
	}
	spool := &spool{dir: s.SpoolDir}
	defer spool.close()
	var err error
	ends := make([]int64, len(s.Trees)+1)
	summary := Summary{Delay: time.Since(s.Asked)}
	summary.Pause, err = s.Pause(ctx, func(ctx context.Context) error {
		for i, read := range s.Trees {
			if err := read(func(root string) (err error) {
				next[i], err = next[i].Send(ctx, spool, root, false)
				return err
			}); err != nil {
				return err
			}
			ends[i+1] = spool.size
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	spooled := spool.reader()
	for i := range s.Trees {
		part, err := parts.CreatePart(nil)
		if err == nil {
			_, err = io.CopyN(part, spooled, ends[i+1]-ends[i])
		}
		if err != nil {
			return nil, err
		}
	}
	part, err := parts.CreatePart(nil)
	if err != nil {
		return nil, err
	}
	return next, json.NewEncoder(part).Encode(summary)
}

// spoolMemory is how much of a pause is held in memory, so that a node with a full disk can still send its data.
const spoolMemory = 32 << 20

// spool holds the changes of a pause. What exceeds its memory goes to a file without a name, which never fills the disk.
type spool struct {
	head []byte
	file *os.File // nil until it is needed
	dir  string
	size int64
}

func (s *spool) Write(p []byte) (int, error) {
	if s.file == nil && len(s.head)+len(p) <= spoolMemory {
		s.head, s.size = append(s.head, p...), s.size+int64(len(p))
		return len(p), nil
	}
	if s.file == nil {
		if err := s.createFile(); err != nil {
			return 0, err
		}
	}
	if err := volumeops.CheckSpace(s.dir, int64(len(p))); err != nil {
		return 0, err
	}
	n, err := s.file.Write(p)
	s.size += int64(n)
	return n, err
}

func (s *spool) createFile() (err error) {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	if s.file, err = os.CreateTemp(s.dir, "spool"); err != nil {
		return err
	}
	return os.Remove(s.file.Name())
}

// reader returns all that was written.
func (s *spool) reader() io.Reader {
	return io.MultiReader(bytes.NewReader(s.head), io.NewSectionReader(s.file, 0, s.size-int64(len(s.head))))
}

func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
	}
}
