package tasklog

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/renameio/v2"
)

// Cursor is a position in a log. The zero value is its beginning.
type Cursor struct {
	Attempt int   `json:"attempt"`
	Segment int   `json:"segment"`
	Offset  int64 `json:"offset"`
}

const (
	cursorFile = "cursor.json"
	// Rotation keeps the segments from a saved cursor on, up to these amounts beyond its own limits.
	maxBacklogBytes = 256 << 20
	maxBacklogFiles = 2048
)

func (c Cursor) compare(s segment) int {
	return compareSegments(segment{attempt: c.Attempt, number: c.Segment}, s)
}

// SaveCursor records how far the log in dir has been consumed. Rotation keeps the rest.
func SaveCursor(dir string, c Cursor) error {
	data, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return renameio.WriteFile(filepath.Join(dir, cursorFile), data, fileMode, renameio.WithTempDir(dir))
}

// LoadCursor returns the saved cursor, and whether there is one.
func LoadCursor(dir string) (Cursor, bool) {
	var c Cursor
	data, err := os.ReadFile(filepath.Join(dir, cursorFile))
	if err != nil || json.Unmarshal(data, &c) != nil || c.Offset < 0 {
		return Cursor{}, false
	}
	return c, true
}

// RemoveCursor releases the segments that a saved cursor holds.
func RemoveCursor(dir string) error { return os.RemoveAll(filepath.Join(dir, cursorFile)) }

// HasCursor reports whether a log in a subdirectory of dir has a saved cursor.
func HasCursor(dir string) bool {
	logs, _ := os.ReadDir(dir)
	return slices.ContainsFunc(logs, func(log fs.DirEntry) bool {
		_, saved := LoadCursor(filepath.Join(dir, log.Name()))
		return saved
	})
}

// isBacklog reports whether the oldest of the segments, which have size bytes in all, must stay.
func (w *Writer) isBacklog(list []segment, size int64) bool {
	cursor, saved := LoadCursor(w.dir)
	hasRoom := size < w.o.MaxSize*int64(w.o.MaxFiles-1)+maxBacklogBytes && len(list) < w.o.MaxFiles+maxBacklogFiles
	return saved && hasRoom && cursor.compare(list[0]) <= 0
}

// Batch is a run of consecutive entries.
type Batch struct {
	Entries []Entry
	Size    int    // bytes on disk
	Next    Cursor // the position after them
	Gap     bool   // entries before them were rotated away
	More    bool   // the limit was reached
}

// ReadFrom returns about limit bytes of entries after a cursor. It does not separate entries that
// have the same time.
func ReadFrom(dir string, from Cursor, limit int) (Batch, error) {
	b := Batch{Next: from}
	list, err := segments(dir) // first, because a segment is complete once it has a successor
	list = slices.DeleteFunc(list, func(s segment) bool { return from.compare(s) > 0 })
	if len(list) > 0 && from.compare(list[0]) != 0 {
		b.Gap = from != Cursor{} || list[0].number > 1 // an unread log starts at segment 1
	}
	for _, s := range list {
		if b.Next.compare(s) != 0 {
			b.Next = Cursor{Attempt: s.attempt, Segment: s.number}
		}
		if b.Next.Offset >= s.size {
			continue
		}
		if b.More, err = b.readSegment(s.path(dir), limit); b.More || err != nil {
			return b, err
		}
	}
	return b, err
}

func (b *Batch) readSegment(path string, limit int) (full bool, err error) {
	f, err := os.Open(path)
	if err != nil {
		return false, fmt.Errorf("open a log segment: %w", err)
	}
	defer f.Close()
	lines := bufio.NewReader(io.NewSectionReader(f, b.Next.Offset, math.MaxInt64))
	for {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("read a log segment: %w", err)
		}
		if e, ok := parseRecord(line[:len(line)-1]); ok {
			if n := len(b.Entries); b.Size >= limit && n > 0 && !e.Time.Equal(b.Entries[n-1].Time) {
				return true, nil
			}
			e.Attempt = b.Next.Attempt
			b.Entries, b.Size = append(b.Entries, e), b.Size+len(line)
		}
		b.Next.Offset += int64(len(line))
	}
}
