package selfcheck

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volumedirs"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// locateInterval is how often the mount table is read while the host paths stay the same.
const locateInterval = time.Minute

// writableFile lists, under the data root, the mount points that have been writable. A disk may come up read-only.
const writableFile = "writable-disks"

// hostDisks checks the local disks under writable host paths.
type hostDisks struct {
	view func() *state.View
	node string
	own  func() disks // those with a check of their own

	paths       []string
	mountPoints disks
	located     time.Time
	writable    []string // see [writableFile]
}

// read returns the usage of the disks.
func (h *hostDisks) read(v *state.View) []usage {
	paths := volumedirs.WritableHostPaths(v, h.node)
	if !slices.Equal(paths, h.paths) || time.Since(h.located) >= locateInterval {
		h.paths = paths
		h.mountPoints = volumedirs.LocalDisks(paths)
		h.located = time.Now()
	}
	return h.mountPoints.read()
}

// findLow returns why disks are low on space, by mount point. It omits those with a check of their own.
func (h *hostDisks) findLow() map[string]error {
	causes := map[string]error{}
	for _, u := range h.read(h.view()) {
		isSame := func(o usage) bool { return o.device == u.device }
		if err := u.low(); err != nil && !slices.ContainsFunc(h.own().read(), isSame) {
			causes[u.dir] = err
		}
	}
	return causes
}

func (h *hostDisks) check(context.Context) error {
	v := h.view()
	var causes []string
	for _, u := range h.read(v) {
		wasWritable := h.noteWritable(v, u)
		err := u.full()
		if err == nil {
			continue
		}
		isOwn := slices.ContainsFunc(h.own().read(), func(o usage) bool { return o.device == u.device && o.full() != nil })
		if wasWritable && !isOwn {
			causes = append(causes, err.Error())
		}
	}
	if len(causes) == 0 {
		return nil
	}
	return errors.New(strings.Join(causes, "; "))
}

// noteWritable reports whether a disk is or has been writable, and records that.
func (h *hostDisks) noteWritable(v *state.View, u usage) bool {
	self, _ := v.Nodes.Get(h.node)
	file := filepath.Join(self.Value.DataRoot, writableFile)
	if h.writable == nil {
		text, _ := os.ReadFile(file) // it may not exist yet
		h.writable = strings.Split(string(text), "\n")
	}
	if !u.isReadOnly && !slices.Contains(h.writable, u.dir) && filepath.IsAbs(file) {
		h.writable = append(h.writable, u.dir)
		_ = os.WriteFile(file, []byte(strings.Join(h.writable, "\n")), 0o600) // that disk has a check of its own
	}
	return slices.Contains(h.writable, u.dir)
}
