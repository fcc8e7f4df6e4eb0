package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// Entries of a copy's directory.
const (
	// stampName describes the copy, and exists only if it is usable. A journal has the stamp of its result.
	stampName    = "copy.json"
	incomingName = "incoming" // a pass that is being received
	journalName  = "journal"  // a complete pass; each part is deleted once it has been applied
)

// failureHeader marks the part that takes the place of the others if the sender cannot continue.
const failureHeader = "Failure"

func quoteFailure(err error) string { return url.QueryEscape(fmt.Sprintf("%.1000s", err)) }

// Copy is the receiver's side. Only Scan may be called concurrently.
type Copy struct {
	Dir   string   // for the stamp and the journal
	Trees []string // whose parents exist
	// Restored and Began go into the stamp of a pass. See [plan.Copy].
	Restored, Began time.Time
}

func (c Copy) file(names ...string) string { return filepath.Join(c.Dir, filepath.Join(names...)) }

// Scan returns the indexes of the trees. Recover must have succeeded.
func (c Copy) Scan(ctx context.Context) (all []*filetree.Index, err error) {
	for _, root := range c.Trees {
		index, err := filetree.Scan(ctx, root)
		if err != nil {
			return nil, err
		}
		all = append(all, index)
	}
	return all, nil
}

// Recover completes an interrupted update, and returns what the trees then hold. The result is zero if they are not a
// usable copy. A damaged copy is given up, so that the next pass repairs it.
func (c Copy) Recover() (stamp volumes.StandbyCopy, err error) {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return stamp, err
	}
	if err := os.RemoveAll(c.file(incomingName)); err != nil {
		return stamp, err
	}
	if err := c.applyJournal(); err != nil {
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
			return stamp, err
		}
		return stamp, errors.Join(fmt.Errorf("the copy is damaged: %w", err), c.giveUp())
	}
	raw, err := os.ReadFile(c.file(stampName))
	if errors.Is(err, fs.ErrNotExist) {
		return stamp, nil
	}
	if err != nil {
		return stamp, err
	}
	err = json.Unmarshal(raw, &stamp)
	for _, root := range c.Trees {
		_, missing := os.Lstat(root)
		err = errors.Join(err, missing)
	}
	if err != nil {
		return volumes.StandbyCopy{}, errors.Join(fmt.Errorf("the copy is damaged: %w", err), c.giveUp())
	}
	return stamp, nil
}

// CheckTaken returns an error if the copy is older than a given one, as when another disk has been mounted. Unlike
// Recover it changes nothing, and accepts a copy whose trees have been moved into place.
func (c Copy) CheckTaken(taken time.Time) error {
	raw, err := os.ReadFile(c.file(stampName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it is deleted after the installation, which itself fails without the trees
	}
	var stamp volumes.StandbyCopy
	if err := errors.Join(err, json.Unmarshal(raw, &stamp)); err != nil {
		return err
	}
	if stamp.Taken.Before(taken) {
		return fmt.Errorf("the copy on this disk is from %s, but the failover accepted one from %s; mount the right disk",
			stamp.Taken.UTC().Format(time.RFC3339), taken.UTC().Format(time.RFC3339))
	}
	return nil
}

// Adopt moves trees that a stamp describes into the place of a copy that has none yet.
func (c Copy) Adopt(trees []string, stamp volumes.StandbyCopy) error {
	raw, err := json.Marshal(stamp)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.file(incomingName), 0o700); err != nil {
		return err
	}
	for i, root := range c.Trees {
		if err := os.Rename(trees[i], root); err != nil {
			return err
		}
		if _, err := filetree.Flush(filepath.Dir(root)); err != nil {
			return err
		}
	}
	if err := writeFile(c.file(incomingName, stampName), bytes.NewReader(raw)); err != nil {
		return err
	}
	return rename(c.file(incomingName, stampName), c.file(stampName))
}

// giveUp removes the stamps first, so that the rest of a journal is never applied.
func (c Copy) giveUp() error {
	if err := errors.Join(os.RemoveAll(c.file(stampName)), durable.Sync(c.Dir)); err != nil {
		return err
	}
	if err := os.RemoveAll(c.file(journalName, stampName)); err != nil {
		return err
	}
	return os.RemoveAll(c.file(journalName))
}

func (c Copy) applyJournal() error {
	if _, err := os.Lstat(c.file(journalName, stampName)); errors.Is(err, fs.ErrNotExist) {
		return os.RemoveAll(c.file(journalName))
	}
	for i := range 2 * len(c.Trees) {
		name := c.file(journalName, strconv.Itoa(i))
		f, err := os.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		// A part can be applied twice, but not after a later one.
		if err := errors.Join(c.apply(i, f), f.Close()); err != nil {
			return err
		}
		if err := errors.Join(os.Remove(name), durable.Sync(c.file(journalName))); err != nil {
			return err
		}
	}
	if err := rename(c.file(journalName, stampName), c.file(stampName)); err != nil {
		return err
	}
	return os.Remove(c.file(journalName))
}

// apply writes the part with a number to its tree, durably.
func (c Copy) apply(number int, part io.Reader) error {
	root := c.Trees[number%len(c.Trees)]
	if err := new(filetree.Receiver).Receive(part, root); err != nil {
		return err
	}
	_, err := filetree.Flush(filepath.Dir(root))
	return err
}

// Receive stores the pass with a name, which was requested at a time. Recover must precede it, and must follow it
// whether or not it succeeds. Without a usable copy to protect, it writes to the trees directly.
func (c Copy) Receive(stream io.Reader, name string, asked time.Time) error {
	_, err := os.Lstat(c.file(stampName))
	isFirst := errors.Is(err, fs.ErrNotExist)
	if err := os.Mkdir(c.file(incomingName), 0o700); err != nil {
		return err
	}
	counted := &countingReader{Reader: stream}
	parts := multipart.NewReader(counted, name)
	for i := range 2 * len(c.Trees) {
		part, err := nextPart(parts)
		if err != nil {
			return err
		}
		if isFirst {
			err = c.apply(i, volumeops.Reserving(part, filepath.Dir(c.Trees[i%len(c.Trees)])))
		} else {
			err = writeFile(c.file(incomingName, strconv.Itoa(i)), volumeops.Reserving(part, c.Dir))
		}
		if isFirst && errors.Is(err, io.EOF) { // the next part says why this one is empty
			_, cause := nextPart(parts)
			return cmp.Or(cause, err)
		}
		if err != nil {
			return err
		}
	}
	var summary Summary
	part, err := nextPart(parts)
	if err == nil {
		err = json.NewDecoder(io.LimitReader(part, 1<<10)).Decode(&summary)
	}
	for i := 0; err == nil && !isFirst && i < len(c.Trees); i++ {
		err = volumeops.CheckSpace(filepath.Dir(c.Trees[i]), counted.bytes)
	}
	if err != nil {
		return err
	}
	stamp, err := json.Marshal(volumes.StandbyCopy{
		Taken: asked.Add(summary.Delay).UTC(), Sent: counted.bytes, Pause: summary.Pause, Restored: c.Restored,
		Began: c.Began,
	})
	if err != nil {
		return err
	}
	if err := writeFile(c.file(incomingName, stampName), bytes.NewReader(stamp)); err != nil {
		return err
	}
	if err := durable.Sync(c.file(incomingName)); err != nil {
		return err
	}
	return rename(c.file(incomingName), c.file(journalName))
}

func nextPart(parts *multipart.Reader) (io.Reader, error) {
	part, err := parts.NextRawPart()
	if err != nil {
		return nil, fmt.Errorf("transfer interrupted: %w", err)
	}
	if failure := part.Header.Get(failureHeader); failure != "" {
		text, err := url.QueryUnescape(failure)
		return nil, errors.Join(errors.New(text), err)
	}
	return part, nil
}

type countingReader struct {
	io.Reader
	bytes int64
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.bytes += int64(n)
	return n, err
}

func writeFile(name string, content io.Reader) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(f, content); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(to))
}
