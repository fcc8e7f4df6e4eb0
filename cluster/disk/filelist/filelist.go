// Package filelist records which files a large tree has, and later finds out what has become of them. Neither takes
// memory for the files that have not changed.
package filelist

import (
	"bufio"
	"encoding/gob"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"time"
)

// Entry is a file or directory. Times are nanoseconds since the epoch.
type Entry struct {
	Name     string // relative to the tree
	IsDir    bool
	Inode    uint64
	Size     int64
	Modified int64
}

// Writer stores a list. The entries must have the order of [io/fs.WalkDir].
type Writer struct {
	buffer  *bufio.Writer
	encoder *gob.Encoder
}

// NewWriter returns a writer that needs a final [Writer.Flush].
func NewWriter(w io.Writer) *Writer {
	buffer := bufio.NewWriter(w)
	return &Writer{buffer, gob.NewEncoder(buffer)}
}

// Add appends an entry.
func (w *Writer) Add(e Entry) error { return w.encoder.Encode(e) }

// Flush ends the list. One without its end cannot be read.
func (w *Writer) Flush() error {
	if err := w.Add(Entry{}); err != nil {
		return err
	}
	return w.buffer.Flush()
}

// Times are those of an entry of the live tree. Born is zero if the file system does not record it.
type Times struct{ Changed, Born time.Time }

// Changes says what has happened to a tree since a time. The list may be somewhat older than that.
type Changes struct {
	New     []string          // files
	NewDirs []string          // parents first
	Moved   map[string]string // the former name of a file, by its present one
	Lost    []string          // files that were rewritten or deleted
}

// Comparison compares a list with the live tree.
type Comparison struct {
	// Since is the time from which changes count.
	Since time.Time
	// TimesOf returns false if the live tree has no such entry.
	TimesOf func(name string) (Times, bool)
	// Later has entries that were added or changed after the listing, and before Since.
	Later []Entry

	decoder                   *gob.Decoder
	decoded, next             Entry
	missing, added, different []Entry
}

// Open reads the first entry of a list.
func (c *Comparison) Open(list io.Reader) error {
	c.decoder = gob.NewDecoder(bufio.NewReader(list))
	c.Later = slices.SortedFunc(slices.Values(c.Later), func(a, b Entry) int { return compareNames(a.Name, b.Name) })
	if err := c.decode(); err != nil {
		return err
	}
	return c.advance()
}

func (c *Comparison) decode() error {
	c.decoded = Entry{}
	err := c.decoder.Decode(&c.decoded)
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// advance merges the list with the later entries.
func (c *Comparison) advance() error {
	c.next = c.decoded
	hasEnded := c.decoded.Name == ""
	if len(c.Later) > 0 && (hasEnded || compareNames(c.Later[0].Name, c.decoded.Name) <= 0) {
		c.next, c.Later = c.Later[0], c.Later[1:]
	}
	if hasEnded || c.next.Name != c.decoded.Name {
		return nil
	}
	return c.decode()
}

// Add takes the next entry of the live tree, in the order of the list.
func (c *Comparison) Add(live Entry) error {
	for c.next.Name != "" && compareNames(c.next.Name, live.Name) < 0 {
		c.missing = append(c.missing, c.next)
		if err := c.advance(); err != nil {
			return err
		}
	}
	switch listed := c.next; {
	case listed.Name != live.Name:
		c.added = append(c.added, live)
		return nil
	case listed.IsDir != live.IsDir:
		c.missing = append(c.missing, listed)
		c.added = append(c.added, live)
	case !live.IsDir && !hasSameContent(listed, live):
		c.different = append(c.different, live)
	}
	return c.advance()
}

// hasSameContent ignores the inode, which some file systems do not keep.
func hasSameContent(a, b Entry) bool { return a.Size == b.Size && a.Modified == b.Modified }

// compareNames orders paths as a walk does, which finishes a directory before its next sibling.
func compareNames(a, b string) int {
	if a == b {
		return 0
	}
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/"))
}

// Finish returns the changes, after the last entry of the live tree.
func (c *Comparison) Finish() (changes Changes, err error) {
	for c.next.Name != "" {
		c.missing = append(c.missing, c.next)
		if err := c.advance(); err != nil {
			return changes, err
		}
	}
	gone := map[uint64]Entry{}
	for _, e := range c.missing {
		if !e.IsDir && c.mayHaveLeftSince(e.Name) {
			gone[e.Inode] = e
		}
	}
	changes.Moved = map[string]string{}
	returns := map[string]bool{}
	for _, e := range c.added {
		former, isKnown := gone[e.Inode]
		_, isTaken := c.TimesOf(former.Name)
		if isKnown && !e.IsDir && !isTaken && hasSameContent(former, e) {
			changes.Moved[e.Name] = former.Name
			returns[former.Name] = true
			delete(gone, e.Inode)
		} else {
			c.classifyAdded(e, &changes)
		}
	}
	for _, e := range c.missing {
		if !e.IsDir && !returns[e.Name] && c.mayHaveLeftSince(e.Name) {
			changes.Lost = append(changes.Lost, e.Name)
		}
	}
	for _, e := range c.different {
		if times, _ := c.TimesOf(e.Name); !times.Changed.Before(c.Since) {
			changes.Lost = append(changes.Lost, e.Name)
		}
	}
	return changes, nil
}

// classifyAdded tells a new entry from one that was created between the listing and Since.
func (c *Comparison) classifyAdded(e Entry, changes *Changes) {
	times, _ := c.TimesOf(e.Name)
	isWritten := !time.Unix(0, e.Modified).Before(c.Since)
	isNew := !times.Born.Before(c.Since) || times.Born.IsZero() && isWritten
	switch {
	case times.Changed.Before(c.Since):
	case isNew && e.IsDir:
		changes.NewDirs = append(changes.NewDirs, e.Name)
	case isNew:
		changes.New = append(changes.New, e.Name)
	case isWritten && !e.IsDir:
		changes.Lost = append(changes.Lost, e.Name)
	}
}

// mayHaveLeftSince reports whether the nearest remaining directory of a missing entry has changed.
func (c *Comparison) mayHaveLeftSince(name string) bool {
	for name != "." {
		name = path.Dir(name)
		if times, exists := c.TimesOf(name); exists {
			return !times.Changed.Before(c.Since)
		}
	}
	return true
}
