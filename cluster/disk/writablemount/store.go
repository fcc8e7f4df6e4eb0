// Package writablemount keeps a node's writable copies of mounted repository files.
//
// While nothing is written, each version of a mounted path has its own copy, so that a rollout does not change the files
// of the old tasks. A copy with writes is shared by all later tasks and updated in place, as `git pull` updates a
// checkout. Writes that reach an old copy after its successor was created are moved there when its last task has ended.
// A written file that has to give way is set aside, never deleted.
//
// Containers control what is inside a copy, so all access goes through [os.Root].
package writablemount

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	filesDir    = "files"
	indexFile   = "index.json"
	replacedDir = "replaced"
	resetDir    = "reset" // has the edits that a user has discarded, which need no notice
)

// Store holds the copies below one directory. It is safe for concurrent use.
type Store struct {
	Dir   string
	locks sync.Map // *sync.Mutex by the directory of a Key
}

// Dir returns the directory of a node's [Store]. It has a subdirectory for each stack.
func Dir(dataRoot string) string { return volume.Base(dataRoot, "", Key{}.Volume("")) }

// Key names a mounted path.
type Key struct {
	Stack  string `json:"stack"`
	Source string `json:"source"` // relative to the stack's directory
	IsDir  bool   `json:"dir"`
}

// Version is the content of a mounted path in one commit.
type Version struct {
	Digest string                          // empty if Git has no files at the path
	Fetch  func() (path string, err error) // returns the unchanged file or directory
	// IsRollback brings back the written files that were set aside when this version was left.
	IsRollback bool
	// MountPoints are paths inside the directory that must not be removed, because that would detach a mount.
	MountPoints []string
	Stored      []StoredFile
}

// Owner is the user of a container that writes.
type Owner struct{ UID, GID int }

// Tasks describes the node's tasks.
type Tasks struct {
	// IsLive reports whether a task has containers that may still run.
	IsLive func(task string) bool
	// Newest returns the version that the newest of some tasks mounts.
	Newest func(tasks []string) (v Version, ok bool)
}

// Request asks for a copy for a new container.
type Request struct {
	Key
	Task    string
	Team    string // the files that another team's stack of this name has left are set aside
	Version Version
	Owner   Owner // root for a container that only reads
	Service string
	// IsWriter reports whether a service mounts the path writable.
	IsWriter func(service string) bool
	// IsPeer reports whether a task belongs to the same service, or to one that only reads.
	IsPeer func(task string) bool
	// IsTemporary has the copy deleted with its stack, whatever was written.
	IsTemporary bool
}

// index describes one copy, like the index of a Git checkout.
type index struct {
	Key
	Digest      string           `json:"digest"`
	Owner       Owner            `json:"owner"`
	Team        string           `json:"team"`
	IsTemporary bool             `json:"temporary,omitempty"`
	Tasks       map[string]bool  `json:"tasks"` // its users; true once they have started
	Files       map[string]entry `json:"files"`
	// OwnerService is the service whose user is the Owner.
	OwnerService string `json:"ownerService,omitempty"`
	// MountPoints are the paths that the runtime may have created. It is nil in a copy of release 0.4.0.
	MountPoints map[string]bool `json:"mountPoints"`
	// Displaced locates the written files that a commit has replaced, so that they return with the committed file that
	// they began as, whatever else has changed. It maps the path, and then the sum of that file, to the version.
	Displaced map[string]map[string]string `json:"displaced,omitempty"`
	// Stored has the last value of each stored file, even if the copy has kept a file of its own.
	Stored map[string]entry `json:"stored,omitempty"`
}

type workCopy struct {
	index
	dir    string
	number int    // later copies have higher ones
	isNew  bool   // it is being created, and will be synced as a whole
	aside  string // replaces replacedDir
}

// mountPath returns what containers mount. A mounted file is the only entry of its directory.
func (c *workCopy) mountPath() string {
	if c.IsDir {
		return filepath.Join(c.dir, filesDir)
	}
	return filepath.Join(c.dir, filesDir, path.Base(c.Source))
}

func (c *workCopy) save() error {
	return renameio.WriteFile(filepath.Join(c.dir, indexFile), manifest.Canonical(c.index), 0o600)
}

func (s *Store) dirOf(k Key) string {
	return filepath.Join(s.Dir, volume.WorkCopyPath(k.Volume("")))
}

// open locks the directory of a key and returns its copies, oldest first. The caller must unlock it, even after an
// error.
func (s *Store) open(dir string) (copies []*workCopy, unlock func(), err error) {
	lock, _ := s.locks.LoadOrStore(dir, &sync.Mutex{})
	lock.(*sync.Mutex).Lock()
	unlock = lock.(*sync.Mutex).Unlock
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, unlock, err
	}
	for _, e := range entries {
		c := &workCopy{dir: filepath.Join(dir, e.Name())}
		if c.number, err = strconv.Atoi(e.Name()); err != nil {
			continue
		}
		data, err := os.ReadFile(filepath.Join(c.dir, indexFile))
		if err == nil {
			err = json.Unmarshal(data, &c.index)
		}
		if err != nil {
			return nil, unlock, fmt.Errorf("%w; save what you need from %s, then delete that directory", err, c.dir)
		}
		copies = append(copies, c)
	}
	slices.SortFunc(copies, func(a, b *workCopy) int { return cmp.Compare(a.number, b.number) })
	return copies, unlock, nil
}

// Acquire returns the path to mount. It may hold another version until [Store.Settle] is called for the task's start.
func (s *Store) Acquire(r Request, tasks Tasks) (string, error) {
	copies, unlock, err := s.open(s.dirOf(r.Key))
	defer unlock()
	if err != nil {
		return "", err
	}
	if copies, err = withoutOtherTeams(copies, r.Team, tasks); err != nil {
		return "", err
	}
	c, err := choose(copies, r, tasks)
	if c == nil && err == nil {
		c, err = s.create(r, copies)
	}
	if err != nil {
		return "", err
	}
	if err := c.takeCarried(); err != nil {
		return "", err
	}
	isOwner, err := c.shouldHandOver(r, tasks)
	if err == nil && isOwner && r.Owner != c.Owner {
		err = c.changeOwner(r.Owner)
	}
	if err != nil {
		return "", err
	}
	if isOwner {
		c.OwnerService = r.Service
	}
	for _, name := range r.Version.MountPoints {
		c.addMountPoint(name)
	}
	c.Team = r.Team
	if _, isKnown := c.Tasks[r.Task]; !isKnown { // a restarted task has started before
		c.Tasks[r.Task] = false
	}
	return c.mountPath(), c.save()
}

// withoutOtherTeams removes the unused copies of other teams. One with writes is set aside. A copy in use belongs to a
// stack that was handed over.
func withoutOtherTeams(copies []*workCopy, team string, tasks Tasks) (own []*workCopy, err error) {
	for _, c := range copies {
		if c.Team == team || slices.ContainsFunc(slices.Collect(maps.Keys(c.Tasks)), tasks.IsLive) {
			own = append(own, c)
			continue
		}
		written, err := c.written(1)
		if err == nil && len(written) == 0 {
			err = c.remove()
		} else if err == nil {
			aside := filepath.Join(filepath.Dir(c.dir), replacedDir)
			err = os.MkdirAll(aside, 0o700)
			if err == nil {
				err = os.Rename(c.dir, filepath.Join(aside, "stack-"+rand.Text()[:8]))
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return own, nil
}

// choose returns the task's earlier copy, or else one of its version that other tasks use, the newest with writes, any of
// its version, or nil.
func choose(copies []*workCopy, r Request, tasks Tasks) (same *workCopy, err error) {
	for _, c := range copies {
		if _, isUser := c.Tasks[r.Task]; isUser {
			return c, nil
		}
	}
	for _, c := range slices.Backward(copies) {
		if c.Digest == r.Version.Digest && slices.ContainsFunc(slices.Collect(maps.Keys(c.Tasks)), tasks.IsLive) {
			return c, nil
		}
	}
	for _, c := range slices.Backward(copies) {
		if written, err := c.written(1); err != nil || len(written) > 0 {
			return c, err
		}
		if same == nil && c.Digest == r.Version.Digest {
			same = c
		}
	}
	// Only an update brings back the writes that were set aside, so a new copy would start without them.
	if last := len(copies) - 1; same == nil && last >= 0 && copies[last].mayRestore(r.Version) {
		return copies[last], nil
	}
	return same, nil
}

func (c *workCopy) mayRestore(v Version) bool {
	for name, versions := range c.Displaced {
		for _, digest := range versions {
			if hasFiles(filepath.Join(c.asideDir(digest), name)) {
				return true
			}
		}
	}
	return hasFiles(c.asideDir(v.Digest))
}

// create makes a copy. It gets its number only when it is complete.
func (s *Store) create(r Request, earlier []*workCopy) (*workCopy, error) {
	c := &workCopy{dir: filepath.Join(s.dirOf(r.Key), "new"), number: 1, isNew: true}
	c.index = index{Key: r.Key, Owner: r.Owner, Team: r.Team, IsTemporary: r.IsTemporary, Tasks: map[string]bool{}}
	if len(earlier) > 0 {
		last := earlier[len(earlier)-1]
		c.number += last.number
		c.Owner = last.Owner
		c.OwnerService = last.OwnerService
	}
	c.MountPoints = map[string]bool{}
	files := filepath.Join(c.dir, filesDir)
	err := os.RemoveAll(c.dir)
	if err == nil {
		err = os.MkdirAll(files, 0o700)
	}
	if err == nil {
		err = os.Chmod(files, 0o755) //nolint:gosec // as in a checkout
	}
	if err == nil {
		err = os.Chown(files, c.Owner.UID, c.Owner.GID)
	}
	if err == nil {
		err = c.update(r.Version)
	}
	if err == nil {
		err = c.inheritFromEarlier(earlier)
	}
	if err == nil {
		err = c.syncNew()
	}
	final := filepath.Join(s.dirOf(r.Key), strconv.Itoa(c.number))
	if err == nil {
		err = os.Rename(c.dir, final)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(c.dir))
	}
	c.dir = final
	if err := durable.Sync(filepath.Dir(final)); err != nil {
		return nil, err
	}
	return c, os.RemoveAll(c.adoptedTree())
}

func (c *workCopy) syncNew() error {
	root, err := c.openFiles()
	if err != nil {
		return err
	}
	c.isNew = false
	return errors.Join(durable.SyncTree(root, "."), root.Close())
}

// Settle gives each copy the version of its newest started task, and moves the writes of unused copies to the current
// one. starting is a task that is about to start, or "".
func (s *Store) Settle(k Key, starting string, tasks Tasks) error {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	if err == nil {
		_, err = settle(copies, starting, tasks)
	}
	return err
}

// settle returns the copies that remain.
func settle(copies []*workCopy, starting string, tasks Tasks) ([]*workCopy, error) {
	var used, unused []*workCopy
	for _, c := range copies {
		if err := c.follow(starting, tasks); err != nil {
			return copies, err
		}
		if len(c.Tasks) > 0 {
			used = append(used, c)
		} else {
			unused = append(unused, c)
		}
	}
	if len(used) == 0 && len(unused) > 0 {
		used, unused = unused[len(unused)-1:], unused[:len(unused)-1]
	}
	for _, c := range unused {
		if err := used[len(used)-1].absorb(c); err != nil {
			return copies, fmt.Errorf("carry over the files written to %s: %w", c.Source, err)
		}
	}
	return used, nil
}

// follow updates the list of a copy's users, and then its files.
func (c *workCopy) follow(starting string, tasks Tasks) error {
	before := maps.Clone(c.Tasks)
	var started []string
	for task, hasStarted := range before {
		if task != starting && !tasks.IsLive(task) {
			delete(c.Tasks, task)
		} else if hasStarted || task == starting {
			c.Tasks[task], started = true, append(started, task)
		}
	}
	v, hasVersion := tasks.Newest(started)
	if hasVersion && v.Digest != c.Digest {
		if err := c.update(v); err != nil {
			return err
		}
	}
	var isChanged bool
	var err error
	if hasVersion {
		isChanged, err = c.updateStored(v)
	}
	if isChanged || !maps.Equal(before, c.Tasks) {
		saveErr := c.save() // it records the files that were updated before a failure
		return errors.Join(err, saveErr)
	}
	return err
}

// Path returns what a task has mounted, or "".
func (s *Store) Path(k Key, task string) string {
	copies, unlock, _ := s.open(s.dirOf(k)) // the task reports an unreadable copy when it starts
	defer unlock()
	for _, c := range copies {
		if _, isUser := c.Tasks[task]; isUser {
			return c.mountPath()
		}
	}
	return ""
}

// Status describes what was written to a mounted path.
type Status struct {
	Key
	Path     string   // of the newest copy
	Written  []string // committed files first; for a mounted file, its name
	Replaced string   // the directory of the files that were set aside, or "" if there are none
	Edited   []string // the committed files among Written
	Binary   []string // the binary files among Written
	// WasRecorded is set if the directory has been a volume, on this node or another.
	WasRecorded bool
}

// Use says what the cluster does with a mounted path.
type Use struct {
	HasStack bool
	IsNeeded bool // the stack mounts it, or it is a volume
	IsLocked bool // an operation may be copying or replacing it
	// DeployedAt returns when the stack's latest deployment ended, or zero while it goes on. It may be nil.
	DeployedAt func() time.Time
}

// Sweep settles all copies, and deletes those that hold nothing worth keeping. It describes the other paths, with up to
// limit of their written files.
func (s *Store) Sweep(limit int, tasksOf func(Key) Tasks, useOf func(Key) Use) ([]Status, error) {
	var all []Status
	stacks, err := os.ReadDir(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	errs := []error{err}
	for _, stack := range stacks {
		if !volume.ValidName(stack.Name()) {
			continue
		}
		dirs, err := os.ReadDir(filepath.Join(s.Dir, stack.Name()))
		errs = append(errs, err)
		for _, dir := range dirs {
			status, err := s.sweep(filepath.Join(s.Dir, stack.Name(), dir.Name()), limit, tasksOf, useOf)
			errs = append(errs, err)
			if status.Path != "" {
				all = append(all, status)
			}
		}
	}
	return all, errors.Join(errs...)
}

func (s *Store) sweep(dir string, limit int, tasksOf func(Key) Tasks, useOf func(Key) Use) (Status, error) {
	copies, unlock, err := s.open(dir)
	defer unlock()
	if err != nil || len(copies) == 0 {
		return Status{}, err
	}
	use := useOf(copies[0].Key)
	if use.IsLocked {
		return describe(copies, limit)
	}
	copies, settleErr := settle(copies, "", tasksOf(copies[0].Key))
	for _, c := range copies {
		if use.DeployedAt != nil {
			noteErr := c.noteDeployed(use.DeployedAt)
			settleErr = errors.Join(settleErr, noteErr)
		}
	}
	status, err := describe(copies, limit)
	last := copies[len(copies)-1]
	isKept := (len(status.Written) > 0 || status.Replaced != "") && (use.HasStack || !last.IsTemporary)
	if err = errors.Join(settleErr, err); err != nil || use.IsNeeded || len(last.Tasks) > 0 || isKept {
		return status, err
	}
	if err := copies[0].remove(); err != nil {
		return Status{}, err
	}
	return Status{}, os.RemoveAll(dir)
}

func describe(copies []*workCopy, limit int) (status Status, err error) {
	dir := filepath.Dir(copies[0].dir)
	for _, c := range copies {
		written, listErr := c.written(limit - len(status.Written))
		err = errors.Join(err, listErr)
		status.Key = c.Key
		status.Path = c.mountPath()
		status.Written = append(status.Written, written...)
		status.Edited = append(status.Edited, c.editedAmong(written)...)
		status.Binary = append(status.Binary, c.binaryAmong(written)...)
	}
	if hasFiles(filepath.Join(dir, replacedDir)) {
		status.Replaced = filepath.Join(dir, replacedDir)
	}
	status.WasRecorded = hasFiles(filepath.Join(dir, recordedFile))
	return status, err
}

// remove deletes a copy. It loses its number first, so that an interrupted deletion is not taken for a program's.
func (c *workCopy) remove() error {
	old := filepath.Join(filepath.Dir(c.dir), "old")
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := os.Rename(c.dir, old); err != nil {
		return err
	}
	return os.RemoveAll(old)
}

func hasFiles(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error { // it usually does not exist
		if found = err == nil && !d.IsDir(); found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}
