package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file measures data before a backup, and for the table of all data.

const (
	// countTime is how long a measurement continues although the size is known to be too large.
	countTime = 20 * time.Second
	// A request waits this long for sizes. The measurements continue for later requests, up to walkTimeout each.
	sizeWait    = 4 * time.Second
	walkTimeout = time.Minute
	// A size is reused for this many times the duration of its measurement.
	sizeLifetimeFactor = 50
	maxWalks           = 4
	statusTimeout      = 10 * time.Second
	// maxGaps limits the other file systems and repositories in a directory.
	maxGaps = 100
)

// measurePart reports the sizes of a part's volumes.
func (j *job) measurePart(ctx context.Context, part volumes.Part) error {
	if part.Policy.Consistency == manifest.ConsistencyDump {
		return nil
	}
	for _, vol := range part.Volumes {
		size, err := j.measureVolume(ctx, &j.op, part, vol)
		if errors.Is(err, fs.ErrNotExist) { // the backup finds out whether that matters
			size, _ = workflow.SizeOf(j.View(), part, vol)
		} else if err != nil {
			return fmt.Errorf("volume %s: %w", vol.Name, err)
		}
		if j.sizes == nil {
			j.sizes = map[string]volumes.Size{}
		}
		j.sizes[volumes.Key(vol)] = size
	}
	return ctx.Err()
}

func (s *service) measureVolume(
	ctx context.Context, op *volumes.Operation, part volumes.Part, vol state.Volume,
) (size volumes.Size, err error) {
	p, err := s.locateIn(op, part, vol)
	if err != nil {
		return size, err
	}
	if size.NoData, err = p.explainNoData(part.HostPaths[vol.Name]); err != nil || size.NoData != "" {
		return size, err
	}
	_, allowance := workflow.SizeOf(s.View(), part, vol)
	began := time.Now()
	databases := pathSet{}
	size, err = s.measurePlace(ctx, p, func(f walkedFile, bytes int64) bool {
		if op.Kind == volumes.Backup {
			databases.addDatabase(f)
		}
		return bytes <= allowance || time.Since(began) <= countTime
	})
	if size.Bytes > allowance {
		databases.eachFile(ctx, p, func(f walkedFile) { size.DatabaseBytes += f.Size() })
	}
	return size, err
}

// measurePlace calls visit for each entry, with the sum so far. It stops counting once that returns false.
func (s *service) measurePlace(ctx context.Context, p *place, visit func(f walkedFile, bytes int64) bool) (size volumes.Size, err error) {
	names := repositoryNames(s.View())
	size.Mounts = p.mounts
	_ = p.walk(ctx, func(f walkedFile) error { // restic reports what cannot be read
		if !f.IsDir() {
			size.Bytes += f.Size()
			size.DiskBytes += f.diskBytes()
			size.LacksLog = f.rel == "." && usesWriteAheadLog(f.root, f.name)
		} else if slices.Contains(names, f.Name()) && isRepository(f) {
			size.Repositories = append(size.Repositories, f.rel)
			return fs.SkipDir
		}
		if size.Partial = !visit(f, size.Bytes); size.Partial {
			return fs.SkipAll
		}
		return nil
	})
	size.Partial = size.Partial || ctx.Err() != nil
	if slices.Contains(size.Repositories, ".") {
		return volumes.Size{NoData: "backup repository"}, nil
	}
	if len(size.Mounts)+len(size.Repositories) > maxGaps {
		return size, fmt.Errorf("it contains more than %d other file systems or repositories; exclude it", maxGaps)
	}
	return size, nil
}

// explainNoData says why a host path cannot hold a program's data, or returns "". written is the path as it is mounted.
func (p *place) explainNoData(written string) (string, error) {
	real := p.outside(p.path)
	info, err := os.Lstat(real)
	switch {
	case err != nil || p.view == "":
		return "", err
	case !info.IsDir() && !info.Mode().IsRegular():
		return "socket, pipe or device", nil
	case manifest.IsWithin(p.view, real):
		return "contains the data directory of gitopsd", nil
	case volumes.IsUnsavedPath(real) && !volumes.IsUnsavedPath(written):
		return "link to a system path", nil
	}
	return "", nil
}

// repositoryNames returns the directory names of the cluster's repositories. A stack may be what serves one, and each
// backup of a repository into itself would double it.
func repositoryNames(v *state.View) (names []string) {
	for _, e := range volumes.Repositories.All(v) {
		url := strings.TrimRight(e.Value.URL, "/")
		names = append(names, url[strings.LastIndexAny(url, "/:")+1:])
	}
	return names
}

func isRepository(dir walkedFile) bool {
	_, noConfig := dir.root.Lstat(dir.name + "/config")
	keys, err := dir.root.Lstat(dir.name + "/keys")
	if noConfig != nil || err != nil || !keys.IsDir() {
		return false
	}
	entries, _ := fs.ReadDir(dir.root.FS(), dir.name+"/keys")
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return api.IsSnapshotID(e.Name()) })
}

// measurement is a size that is being taken, or is recent.
type measurement struct {
	done chan struct{}
	size volumes.Size
	err  error
}

// startMeasurement runs in the background, because a file server may hang.
func (s *service) startMeasurement(ctx context.Context, item volumestatus.DataItem) *measurement {
	key := fmt.Sprint(volumes.Key(item.Volume), item.Part.LeftOut[item.Volume.Name])
	stored, isKnown := s.measurements.LoadOrStore(key, &measurement{done: make(chan struct{})})
	m := stored.(*measurement)
	if isKnown {
		return m
	}
	go func() {
		defer close(m.done)
		s.walks <- struct{}{}
		defer func() { <-s.walks }()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), walkTimeout)
		defer cancel()
		began := time.Now()
		m.size, m.err = s.measureVolume(ctx, &volumes.Operation{Stack: item.Stack}, item.Part, item.Volume)
		time.AfterFunc(time.Since(began)*sizeLifetimeFactor, func() { s.measurements.Delete(key) })
	}()
	return m
}

// measureItems returns the sizes of this node's items that are available soon, by volume key.
func (s *service) measureItems(ctx context.Context, items []volumestatus.DataItem) map[string]volumes.Size {
	ctx, cancel := context.WithTimeout(ctx, sizeWait)
	defer cancel()
	started := map[string]*measurement{}
	for _, item := range items {
		if item.Part.InPlace && item.Volume.Kind == manifest.MountBind {
			item.Part.InPlace = false
			item.Part.HostPaths = map[string]string{item.Volume.Name: item.Volume.Name}
		}
		host := item.Part.HostPaths[item.Volume.Name]
		isUnwanted := host != "" && item.Part.Policy.Repository == "" && (volumes.IsUnsavedPath(host) || item.Part.Service == "")
		isUnmounted := item.Part.IsShared && host == ""
		if item.Volume.Node == s.ID && !item.Part.InPlace && !isUnwanted && !isUnmounted {
			started[volumes.Key(item.Volume)] = s.startMeasurement(ctx, item)
		}
	}
	sizes := map[string]volumes.Size{}
	for key, m := range started {
		select {
		case <-m.done:
		case <-ctx.Done():
		}
		select {
		case <-m.done:
			if m.err == nil {
				sizes[key] = m.size
			}
		default:
		}
	}
	return sizes
}

func (s *service) listDataStatus(ctx context.Context, r api.Reader, q api.StackQuery) ([]api.DataStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	stacks, err := r.Stacks(q.Stack)
	if err != nil {
		return nil, err
	}
	v := s.View()
	items := volumestatus.DataItems(v, r.Sees)
	if q.Stack != "" { // includes what it shares with other stacks
		own := volumestatus.DataItems(v, func(stack string) bool { return stack == q.Stack })
		items = slices.DeleteFunc(items, func(item volumestatus.DataItem) bool {
			return !slices.ContainsFunc(own, func(o volumestatus.DataItem) bool { return o.Volume == item.Volume })
		})
	}
	nodes := map[string]bool{}
	for _, item := range items {
		nodes[item.Volume.Node] = true
	}
	rows := append([]api.DataStatus{}, volumestatus.DataStatuses(v, s.Now(), items, nil)...)
	local := func() ([]api.DataStatus, error) {
		return volumestatus.DataStatuses(v, s.Now(), items, s.measureItems(ctx, items)), nil
	}
	// A node that does not answer leaves the sizes of the last backup. Other nodes do not know the caller's scope.
	for _, answer := range peer.Ask(ctx, s.Peers, v, state.Keys(nodes), api.ListDataStatus, q, local) {
		for _, row := range answer.Value {
			at := slices.IndexFunc(rows, func(o api.DataStatus) bool { return o.Key == row.Key && o.Stack == row.Stack })
			if at >= 0 && items[at].Volume.Node == answer.ID {
				rows[at] = row
			}
		}
	}
	for _, stack := range stacks {
		for _, row := range volumestatus.UntrackedData(v, stack) {
			at := slices.IndexFunc(rows, func(o api.DataStatus) bool {
				isPartOfIt := o.Key != "" && row.State == api.DataExcluded && manifest.IsWithin(row.Name, o.Name) && !volumes.IsUnsavedPath(o.Name)
				return o.Name == row.Name || isPartOfIt
			})
			if at < 0 {
				rows = append(rows, row)
			} else if rows[at].Key == "" && row.State == api.DataUnsaved {
				rows[at] = row
			}
		}
	}
	slices.SortStableFunc(rows, func(a, b api.DataStatus) int {
		return cmp.Or(cmp.Compare(a.Stack, b.Stack), cmp.Compare(a.Name, b.Name))
	})
	return rows, nil
}
