// Package statearchive is the file format of a backup of the cluster state.
//
// A server encrypts the state to the operator's age key ([SealTo]), and writes it with the files of the kept revisions
// ([WriteFrom]). The holder of the private key reads both ([Read]), and encrypts the secrets for a new node ([SealFor]).
//
// The file is a tar archive inside an age file (age-encryption.org/v1) for one X25519 key, so age and tar can open it.
// It contains, in this order:
//
//	gitopsd-backup.json   the [Header]
//	state/00000001.jsonl  the lines of a snapshot of the state, in parts that end with a line
//	blobs/HEX             a file of a kept revision, by its SHA-256
//	end.json              how many lines and blobs there are: an archive without it is cut short
//
// Secret values stay sealed as in the Raft log, with their data keys wrapped for the same key under the name [Holder].
// So no value is in plain text in the archive, in the writer's memory, or on the disk where it is unpacked.
//
// Package recovery takes and restores these backups. They have no data of volumes, which package volumeops saves.
package statearchive

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Errors that callers branch on.
var (
	// ErrForeign says that the file is no backup, or one that this build can't read.
	ErrForeign = errors.New("the file is not a backup that this gitopsd can read")
	// ErrDamaged says that the file was changed or is cut short.
	ErrDamaged = errors.New("the backup is corrupt or truncated; use another copy")
)

// Format is the newest format of backups that this build writes and reads.
const Format = 1

// Header says what a backup is of.
type Header struct {
	Format  int       `json:"format"`
	Version string    `json:"version"` // of the gitopsd that wrote it
	Made    time.Time `json:"made"`    // wall time
	Cluster string    `json:"cluster"` // id
	Node    string    `json:"node"`    // name of the server that wrote it
	Index   uint64    `json:"index"`   // of the log, that the facts are of
}

// end closes a backup.
type end struct {
	Lines int `json:"lines"`
	Blobs int `json:"blobs"`
}

const (
	headerName = "gitopsd-backup.json"
	endName    = "end.json"
	stateDir   = "state/"
	blobsDir   = "blobs/"

	partSize = 1 << 20  // bytes of lines that are put together
	maxPart  = 16 << 20 // size limit of an entry that is not a blob
	maxHead  = 64 << 10 // of the header and the end
)

// Holder is the name that secrets of a backup are sealed to, in the place of a node's id. No node has it.
const Holder = "backup"

// SealTo gives the facts with all secrets sealed to a person's public key, and to nobody else. key opens them as a node.
func SealTo(v *state.View, key *seal.Key, node, to string) (*state.State, error) {
	return sealed(v, key, node, map[string]string{Holder: to})
}

// SealFor gives the facts of a backup with all secrets sealed to a node, as node id -> public key, by the person's private key.
func SealFor(v *state.View, person *seal.Key, node map[string]string) (*state.State, error) {
	return sealed(v, person, Holder, node)
}

func sealed(v *state.View, key *seal.Key, as string, to map[string]string) (*state.State, error) {
	var items []state.Item
	for name, e := range v.Secrets.All() {
		next, err := key.Rewrap(e.Value, as, to)
		if err != nil {
			return nil, err
		}
		items = append(items, state.Item{state.Put(name, e.Version, next)})
	}
	facts := state.Fork(v)
	if res, err := facts.Try(v.At, items); err != nil || len(res.Refused) > 0 {
		return nil, errors.Join(err, fmt.Errorf("encrypt the secrets: %d updates were rejected", len(res.Refused)))
	}
	return facts, nil
}

// OpenBlob opens a blob for reading. It may be called more than once for a digest.
type OpenBlob func(digest string) (io.ReadCloser, error)

// WriteFrom writes a backup to w, encrypted to an operator's public key: the state from [SealFor], and the named blobs,
// which it streams. After a failure, [Read] rejects what was written.
func WriteFrom(w io.Writer, to string, h Header, facts *state.State, blobs []string, open OpenBlob) error {
	h.Format = Format
	out, err := seal.EncryptTo(w, to)
	if err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	a := archive{tar.NewWriter(out), h.Made}
	if err := a.write(h, facts, blobs, open); err != nil {
		return fmt.Errorf("write the backup: %w", err) // out stays open: a file without its end is none
	}
	if err := errors.Join(a.Close(), out.Close()); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	return nil
}

// archive is a tar archive whose entries are all of the same time.
type archive struct {
	*tar.Writer
	made time.Time
}

func (a archive) add(name string, data []byte) error {
	return a.addFrom(name, int64(len(data)), bytes.NewReader(data))
}

func (a archive) addFrom(name string, size int64, r io.Reader) error {
	err := a.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, ModTime: a.made.Truncate(time.Second)})
	if err == nil {
		_, err = io.Copy(a, r)
	}
	return err
}

// addBlob reads the blob twice, because a tar header must state the size before the content.
func (a archive) addBlob(digest string, open OpenBlob) error {
	r, err := open(digest)
	if err != nil {
		return err
	}
	size, err := io.Copy(io.Discard, r)
	if err = errors.Join(err, r.Close()); err != nil {
		return err
	}
	if r, err = open(digest); err != nil {
		return err
	}
	defer r.Close()
	_, hex, _ := strings.Cut(digest, ":")
	return a.addFrom(blobsDir+hex, size, r)
}

func (a archive) addJSON(name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return a.add(name, b)
}

func (a archive) write(h Header, facts *state.State, blobs []string, open OpenBlob) error {
	if err := a.addJSON(headerName, h); err != nil {
		return err
	}
	last := end{Blobs: len(blobs)}
	var part bytes.Buffer
	parts := 0
	flush := func() error {
		if part.Len() == 0 {
			return nil
		}
		parts++
		err := a.add(fmt.Sprintf("%s%08d.jsonl", stateDir, parts), part.Bytes())
		part.Reset()
		return err
	}
	for line := range facts.Freeze().Lines() {
		if part.Len()+len(line) >= partSize {
			if err := flush(); err != nil {
				return err
			}
		}
		last.Lines++
		part.Write(line)
		part.WriteByte('\n')
	}
	if err := flush(); err != nil {
		return err
	}
	for _, digest := range blobs {
		if err := a.addBlob(digest, open); err != nil {
			return err
		}
	}
	return a.addJSON(endName, last)
}

// Read reads a backup with the private key of the person that it is for: it gives the facts, and hands each blob to put, which checks its digest. Nothing of it may be
// relied on before Read returned without an error: it may be cut short. The errors wrap ErrForeign, ErrDamaged or seal.ErrNotForKey, or are those of put.
func Read(r io.Reader, person *seal.Key, put func(digest string, r io.Reader) error) (Header, *state.State, error) {
	h, facts, err := read(r, person, put)
	if err != nil {
		return h, nil, fmt.Errorf("read the backup: %w", err)
	}
	return h, facts, nil
}

func read(r io.Reader, person *seal.Key, put func(string, io.Reader) error) (Header, *state.State, error) {
	plain, err := person.Decrypt(r)
	if errors.Is(err, seal.ErrNotForKey) {
		return Header{}, nil, err
	} else if err != nil {
		return Header{}, nil, fmt.Errorf("%w: %w", ErrForeign, err)
	}
	return Unpack(plain, put)
}

// Unpack reads the archive in a backup. See Read.
func Unpack(plain io.Reader, put func(digest string, r io.Reader) error) (Header, *state.State, error) {
	u := unpacking{tar: tar.NewReader(plain)}
	h, err := u.header()
	if err != nil {
		return h, nil, err
	}
	facts, err := u.facts()
	if err != nil {
		return h, nil, err
	}
	if err := u.blobs(put); err != nil {
		return h, nil, err
	}
	n, err := io.Copy(io.Discard, plain) // its last part is checked when its end is read
	if err == nil && n > 0 {
		err = fmt.Errorf("%d bytes of trailing data", n)
	}
	if err != nil {
		return h, nil, damaged(err)
	}
	return h, facts, nil
}

func damaged(err error) error { return fmt.Errorf("%w (%w)", ErrDamaged, err) }

// unpacking is an archive that is read, entry by entry.
type unpacking struct {
	tar         *tar.Reader
	at          *tar.Header // the present entry
	lines, read int
}

// next goes to the next entry.
func (u *unpacking) next() error {
	at, err := u.tar.Next()
	switch {
	case errors.Is(err, io.EOF):
		return damaged(errors.New("the end marker is missing"))
	case err != nil:
		return damaged(err)
	case at.Typeflag != tar.TypeReg || (at.Size > maxPart && !strings.HasPrefix(at.Name, blobsDir)): // put limits blobs
		return damaged(fmt.Errorf("entry %q is too large or not a regular file", at.Name))
	}
	u.at = at
	return nil
}

func (u *unpacking) json(into any) error {
	if u.at.Size > maxHead {
		return damaged(fmt.Errorf("%s is too large (%d bytes)", u.at.Name, u.at.Size))
	}
	b, err := io.ReadAll(u.tar)
	if err != nil {
		return damaged(err)
	}
	if err := json.Unmarshal(b, into); err != nil {
		return damaged(fmt.Errorf("%s: %w", u.at.Name, err))
	}
	return nil
}

func (u *unpacking) header() (Header, error) {
	var h Header
	at, err := u.tar.Next()
	if err == nil && (at.Name != headerName || at.Typeflag != tar.TypeReg) {
		err = fmt.Errorf("unexpected first entry %.100q", at.Name)
	}
	if err != nil {
		return h, fmt.Errorf("%w: the decrypted content is truncated or of another type (%w)", ErrForeign, err)
	}
	u.at = at
	if err := u.json(&h); err != nil {
		return h, err
	}
	if h.Format < 1 || h.Format > Format {
		return h, fmt.Errorf("%w: it has format %d, but this version supports 1 to %d; install gitopsd %.40s or newer",
			ErrForeign, h.Format, Format, h.Version)
	}
	return h, nil
}

// facts reads the parts of the state, and stops at the first entry after them.
func (u *unpacking) facts() (*state.State, error) {
	var broken error
	facts, err := state.Restore(func(yield func([]byte) bool) {
		for {
			if broken = u.next(); broken != nil || !strings.HasPrefix(u.at.Name, stateDir) {
				return
			}
			part, err := io.ReadAll(u.tar)
			if err != nil {
				broken = damaged(err)
				return
			}
			for line := range bytes.Lines(part) {
				u.lines++
				if !yield(line) {
					return
				}
			}
		}
	})
	if broken != nil {
		return nil, broken
	}
	return facts, err
}

// blobs reads the blobs and the end, beginning with the present entry.
func (u *unpacking) blobs(put func(string, io.Reader) error) error {
	for u.at.Name != endName {
		digest := "sha256:" + path.Base(u.at.Name)
		if path.Dir(u.at.Name)+"/" != blobsDir || !blob.Valid(digest) {
			return damaged(fmt.Errorf("unexpected entry %q", u.at.Name))
		}
		in := &noting{r: u.tar}
		if err := put(digest, in); err != nil {
			if in.err != nil {
				return damaged(in.err)
			}
			return err
		}
		u.read++
		if err := u.next(); err != nil {
			return err
		}
	}
	var last end
	if err := u.json(&last); err != nil {
		return err
	}
	if last != (end{u.lines, u.read}) {
		return damaged(fmt.Errorf("expected %d lines and %d files, found %d and %d", last.Lines, last.Blobs, u.lines, u.read))
	}
	switch _, err := u.tar.Next(); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return damaged(err)
	}
	return damaged(errors.New("unexpected entries after the end marker"))
}

// noting tells an error of the archive from one of the disk that it is written to.
type noting struct {
	r   io.Reader
	err error
}

func (n *noting) Read(p []byte) (int, error) {
	got, err := n.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		n.err = err
	}
	return got, err
}
