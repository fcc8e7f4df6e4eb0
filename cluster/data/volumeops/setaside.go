package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file sets aside pruned volumes and the files of replaced containers, and returns such files.

// disposableDirs are the places in a container whose files are not worth keeping.
var disposableDirs = []string{"tmp", "var/tmp", "run", "var/run", "var/cache", "var/log", "root/.cache", "root/.npm"}

// journalSuffixes name the files that would corrupt another version of their SQLite database.
var journalSuffixes = []string{"-wal", "-shm", "-journal"}

// previewName matches the stack of a preview, whose record may be gone before its data is.
var previewName = regexp.MustCompile(`-pr-\d+$`)

func (k *keeper) keepsDataOf(stack string) bool {
	v := k.View()
	e, exists := v.Stacks.Get(stack)
	isPreview := api.IsPreviewSource(e.Value.Source) || !exists && previewName.MatchString(stack)
	return v.Format >= state.CopiesFormat && !isPreview
}

// SetAsideStaged makes a copy of the staged data, unless the disk is full.
func (d Directory) SetAsideStaged(ctx context.Context, c state.Copy) error {
	if !exists(d.Staged()) || checkSpace(d.p.work, 0) != nil {
		return nil //nolint:nilerr // the caller deletes it
	}
	c.Path = checkpointindex.PathIn(d.p.base, &c)
	c.Bytes = sizeOf(ctx, d.Staged())
	return checkpointindex.Store(d.root).Move(d.Staged(), c)
}

// KeepVolume implements [taskrun.DataKeeper].
func (k *keeper) KeepVolume(ctx context.Context, vol state.Volume) error {
	if vol.Removing.ID == control.ReasonByOperator || !k.keepsDataOf(vol.Stack) {
		return nil
	}
	c := k.newCopy(state.CopyPruned, vol)
	p, err := locate(k.cfg.DataRoot, "", c.ID, vol)
	if err != nil || !volume.IsMade(k.cfg.DataRoot, vol) || volume.CheckUnmounted(p.path) != nil {
		return nil //nolint:nilerr // the removal keeps or refuses such a path, or deletes only a link
	}
	if hasFiles, err := hostpath.HasFiles(ctx, p.path); !hasFiles {
		return err
	}
	c.Path = p.file(checkpointindex.DataName)
	c.Bytes = sizeOf(ctx, p.path)
	return k.announce(ctx, &c, "volume "+vol.Name, k.store.Move(p.path, c))
}

// announce reports the result of setting data aside. A full disk must not prevent the deletion that relieves it.
func (k *keeper) announce(ctx context.Context, c *state.Copy, what string, err error) error {
	event := copyEvent(c, ReasonSetAside, "%s is set aside for 7 days; `gitopsctl volume recover %s` brings it back", what, c.ID)
	if errors.Is(err, syscall.ENOSPC) {
		event = copyEvent(c, ReasonCopyEvicted, "%s was not set aside, because the disk is full", what)
	} else if err != nil {
		return err
	}
	_ = k.publish(ctx, event) // the sweeper lists it later
	return nil
}

// writtenFiles calls visit for the regular files of a layer that are not empty, and no logs or caches.
func writtenFiles(ctx context.Context, dir string, visit func(walkedFile) error) error {
	return (&place{path: dir, leftOut: disposableDirs}).walk(ctx, func(f walkedFile) error {
		if f.IsDir() || f.Size() == 0 || isDisposable(f.rel) {
			return nil
		}
		return visit(f)
	})
}

func isDisposable(name string) bool {
	return slices.Contains(disposableDirs, name) || manifest.IsCachePath(name) || slices.Contains([]string{".pid", ".log"}, path.Ext(name))
}

// startupTime is how long after its start a container is taken to write only what it would write again.
const startupTime = 3 * time.Second

// HasData implements [taskrun.DataKeeper].
func (k *keeper) HasData(ctx context.Context, dir string, started time.Time) bool {
	dir, _ = filepath.EvalSymlinks(dir)
	return dir != "" && errors.Is(writtenFiles(ctx, dir, func(f walkedFile) error {
		if time.Unix(f.stat().Ctim.Unix()).Sub(started).Abs() > startupTime || isDatabaseFile(f.root, f.name, f.Size()) {
			return fs.ErrExist
		}
		return nil
	}), fs.ErrExist)
}

// KeepLayer implements [taskrun.DataKeeper].
func (k *keeper) KeepLayer(ctx context.Context, task state.Task, container, dir string) error {
	c := k.newCopy(state.CopyContainer, state.Volume{
		Name: state.SlotKey(state.ServiceKey(task.Stack, container), task.Slot), Stack: task.Stack, Service: task.Service,
		Slot: task.Slot, Node: k.ID,
	})
	c.ID = checkpointindex.NewID(task.ID, container, dir)
	c.Path = checkpointindex.PathIn(k.cfg.DataRoot, &c)
	dir, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) || !k.keepsDataOf(task.Stack) {
		return nil
	}
	err = writtenFiles(ctx, dir, func(f walkedFile) error {
		c.Bytes += f.Size()
		return nil
	})
	if c.Bytes == 0 {
		return err
	}
	defer k.lockCopies(c.Stack, c.Volume)()
	if e, isKnown := k.store.Get(c.ID, c.Volume); isKnown && !e.IsPartial && exists(c.Path) { // by a concurrent sweep
		return nil
	}
	if err = k.store.Move(dir, c); errors.Is(err, syscall.EXDEV) {
		err = k.copyLayer(ctx, dir, c)
	} else if root, openErr := os.OpenRoot(c.Path); openErr == nil {
		defer root.Close()
		for _, name := range disposableDirs {
			_ = root.RemoveAll(name) // they go with the copy at the latest
		}
	}
	return k.announce(ctx, &c, "what "+task.ID+" wrote outside its volumes", err)
}

func (k *keeper) copyLayer(ctx context.Context, dir string, c state.Copy) error {
	home := filepath.Dir(c.Path)
	mirror := filetree.Mirror{Skip: isDisposable}
	err := k.store.Put(checkpointindex.Entry{Copy: c, IsPartial: true})
	if err == nil {
		err = os.MkdirAll(home, 0o700)
	}
	if err == nil {
		err = checkSpace(home, c.Bytes)
	}
	if err == nil {
		err = mirror.Update(ctx, dir, c.Path, filetree.Pass{})
	}
	if err == nil {
		err = mirror.Sync(c.Path)
	}
	if err != nil {
		return err
	}
	return k.store.Put(checkpointindex.Entry{Copy: c})
}

// requestFiles restarts a service, so that its node can return a container's files while no program has them open.
func (s *service) requestFiles(ctx context.Context, r feature.Request, c state.Copy) (api.Result, error) {
	v, key := s.View(), state.ServiceKey(c.Stack, c.Service)
	isThere := false
	for _, e := range v.TasksIn(state.SlotKey(key, c.Volume.Slot)) {
		isThere = isThere || e.Value.Node == c.Volume.Node && e.Value.Desired == state.DesiredRun
	}
	if !isThere {
		return api.Result{}, api.Conflictf("%s does not run on %s now; start it there, or use `gitopsctl cp` with the files in %s",
			c.Volume.Name, v.NodeName(c.Volume.Node), c.Path)
	}
	svc, _ := v.Services.Get(key)
	c.Wanted = svc.Value.Restart + 1
	change := state.Copies.OnNode(c.Volume.Node).Set(checkpointindex.Name(&c), c)
	if _, err := r.Commit(ctx, "returning the files of copy "+c.ID+" to "+c.Volume.Name, change); err != nil {
		return api.Result{}, err
	}
	result, err := s.Backend.Operate(ctx, api.Operation{
		ID: "volume-" + api.VolumeOperationID(r.ID), Kind: api.OpRestart, Actor: r.Actor, Stack: c.Stack, Service: c.Service,
	})
	if err != nil { // a later restart must not return them by surprise
		c.Wanted = c.Returned
		change = state.Copies.OnNode(c.Volume.Node).Set(checkpointindex.Name(&c), c)
		err = errors.Join(err, control.ProposeAll(ctx, r.Leader, "leader", []state.Item{{change}}))
	}
	return result, err
}

// returnFiles puts the requested copies into the containers of a task that is about to start.
func (k *keeper) returnFiles(ctx context.Context, task state.Task, pid func(container string) int) {
	if task.Restart == 0 {
		return
	}
	for _, record := range state.Copies.OnNode(k.ID).Below(k.View(), task.Stack+"/") {
		e, _ := k.store.Get(record.Value.ID, record.Value.Volume)
		isOwn := e.Service == task.Service && e.Volume.Slot == task.Slot
		if !isOwn || record.Value.Wanted != task.Restart || e.Returned == task.Restart {
			continue
		}
		container := strings.TrimSuffix(path.Base(e.Volume.Name), path.Ext(e.Volume.Name))
		e.Problem = ""
		if err := k.overlayFiles(ctx, e.Copy, fmt.Sprintf("/proc/%d/root", pid(container))); err != nil {
			e.Problem = fmt.Sprintf("%.300s", err)
		}
		e.Returned = task.Restart
		putErr := k.store.Put(e)
		publishErr := k.publish(ctx)
		if err := cmp.Or(putErr, publishErr); err != nil {
			k.Logger.Warn("failed to record the return of a container's files", "task", task.ID, "err", err)
		}
	}
}

// overlayFiles writes the files of a copy into a container. Those that they replace become another copy first.
func (k *keeper) overlayFiles(ctx context.Context, c state.Copy, container string) error {
	replaced := k.newCopy(state.CopyContainer, c.Volume)
	replaced.Path = checkpointindex.PathIn(k.cfg.DataRoot, &replaced)
	if err := k.store.Put(checkpointindex.Entry{Copy: replaced}); err != nil {
		return err
	}
	if err := os.MkdirAll(replaced.Path, 0o755); err != nil {
		return err
	}
	var roots []*os.Root
	for _, dir := range []string{c.Path, container, replaced.Path} {
		root, err := os.OpenRoot(dir)
		if err != nil {
			return err
		}
		defer root.Close() //nolint:gocritic // all are used until the end
		roots = append(roots, root)
	}
	kept, live, aside := roots[0], roots[1], roots[2]

	var names, displaced []string
	err := writtenFiles(ctx, c.Path, func(f walkedFile) error {
		names = append(names, f.rel)
		for _, suffix := range append([]string{""}, journalSuffixes...) {
			if info, statErr := live.Lstat(f.rel + suffix); statErr == nil && info.Mode().IsRegular() {
				displaced = append(displaced, f.rel+suffix)
				replaced.Bytes += info.Size()
				if err := copyWithParents(live, aside, f.rel+suffix); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err = cmp.Or(err, durable.SyncTree(aside, ".")); err != nil || replaced.Bytes == 0 {
		removeErr := k.store.Remove(&replaced)
		err = errors.Join(err, removeErr)
	} else {
		err = k.store.Put(checkpointindex.Entry{Copy: replaced})
	}
	if err != nil {
		return err
	}
	for _, name := range displaced {
		_ = live.Remove(name) // a mounted file is overwritten instead
	}
	for _, name := range names {
		copyErr := copyWithParents(kept, live, name)
		err = cmp.Or(err, copyErr)
	}
	return cmp.Or(err, durable.SyncAll(live, names))
}

// copyWithParents copies a regular file, or creates a directory, with its owner and mode.
func copyWithParents(from, to *os.Root, name string) error {
	if _, err := to.Stat(path.Dir(name)); err != nil && name != "." {
		if err := copyWithParents(from, to, path.Dir(name)); err != nil {
			return err
		}
	}
	in, err := from.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	switch {
	case err != nil:
	case info.IsDir():
		err = to.Mkdir(name, 0o700)
	default:
		err = writeRegular(to, name, io.LimitReader(in, info.Size()))
	}
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if err := to.Lchown(name, int(owner.Uid), int(owner.Gid)); err != nil {
		return err
	}
	return to.Chmod(name, info.Mode().Perm())
}

func writeRegular(root *os.Root, name string, content io.Reader) error {
	out, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return err
	}
	if info, statErr := out.Stat(); statErr != nil || !info.Mode().IsRegular() {
		err = fmt.Errorf("/%s is not a regular file", name)
	} else {
		_, err = io.Copy(out, content)
	}
	return errors.Join(err, out.Close())
}
