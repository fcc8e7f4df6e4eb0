package selfcheck

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/volumedirs"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// locateInterval is how often the mount table is read while the host paths stay the same.
const locateInterval = time.Minute

// hostDisks checks the local disks under writable host paths. Other programs share them, so low space is no fault.
type hostDisks struct {
	view func() *state.View
	node string
	own  func() disks // those with a check of their own

	paths       []string
	mountPoints disks
	located     time.Time
	wasWritable map[string]bool // by mount point
}

func (h *hostDisks) check(context.Context) error {
	v := h.view()
	paths := volumedirs.WritableHostPaths(v, h.node)
	if !slices.Equal(paths, h.paths) || time.Since(h.located) >= locateInterval {
		h.paths = paths
		h.mountPoints = volumedirs.LocalDisks(paths)
		h.located = time.Now()
	}
	stored, _ := reconcile.NodeFaults.OnNode(h.node).Get(v, ReasonHostDisk)
	var causes []string
	for _, u := range h.mountPoints.read() {
		h.wasWritable[u.dir] = h.wasWritable[u.dir] || !u.isReadOnly
		err := u.full()
		if err == nil {
			continue
		}
		wasReported := slices.Contains(strings.Split(stored.Value.Message, "; "), err.Error()) // before a restart of the agent
		isOwn := slices.ContainsFunc(h.own().read(), func(o usage) bool { return o.device == u.device && o.full() != nil })
		if (h.wasWritable[u.dir] || wasReported) && !isOwn {
			causes = append(causes, err.Error())
		}
	}
	if len(causes) == 0 {
		return nil
	}
	return errors.New(strings.Join(causes, "; "))
}
