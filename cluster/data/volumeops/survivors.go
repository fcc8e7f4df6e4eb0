package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides, in a recovery, whether the files that the new node already has are the data. They are if only the
// system disk was lost, and then they are newer than any snapshot.

// findSurvivors returns the names of a part's volumes that are kept as they are. It fails if the user must choose.
func (j *job) findSurvivors(ctx context.Context, repo *restic.Repository, s api.Snapshot, part volumes.Part) ([]string, error) {
	if len(j.op.Lost) == 0 || j.op.Existing == api.ReplaceExisting {
		return nil, nil
	}
	var kept, vacant []string
	doubt := ""
	for _, vol := range part.Outermost() {
		p, err := j.locateForRecovery(part, vol)
		if err != nil {
			return nil, fmt.Errorf("volume %s: %w", vol.Name, err)
		}
		var found treeAge
		if p != nil && p.isForeign {
			found = p.findAge(ctx)
		} else if p != nil && j.succeedsLostNode() {
			found = p.findAge(ctx)
			if found.hasFiles && j.op.Existing != api.KeepExisting {
				doubt = "volume " + vol.Name + " still has files on this machine, which may be newer than the snapshot"
			}
		}
		if !found.hasFiles {
			vacant = append(vacant, vol.Name)
			continue
		}
		kept = append(kept, vol.Name)
		if doubt == "" && j.op.Existing != api.KeepExisting {
			if doubt, err = doubtSurvivor(ctx, repo, s, p, found); err != nil {
				return nil, err
			}
		}
	}
	isDump := s.Consistency == manifest.ConsistencyDump
	if isDump && len(kept) > 0 && len(vacant) > 0 && j.op.Existing != api.KeepExisting {
		doubt = kept[0] + " has files, but " + vacant[0] + " has none"
	}
	if doubt != "" {
		return nil, fmt.Errorf("%s; to use the files as they are, run `gitopsctl volume restore %s --node-lost --keep`; "+
			"to restore the snapshot, run `gitopsctl volume restore %[2]s --node-lost --replace`", doubt, j.op.Stack)
	}
	if isDump && len(kept) > 0 { // no dump is loaded, so nothing is staged
		kept = append(kept, vacant...)
	}
	return kept, ctx.Err()
}

// succeedsLostNode reports whether this node has the name of the lost one. It may then be the same machine, which has
// joined again with its volumes.
func (j *job) succeedsLostNode() bool {
	v := j.View()
	lost := v.NodeName(j.op.Lost[0].Node)
	return lost == v.NodeName(j.ID) || lost == v.NodeName(j.ID)+state.PredecessorSuffix
}

// locateForRecovery also finds the host paths into which a dump is loaded. It returns nil for a device or a plugin's volume.
func (j *job) locateForRecovery(part volumes.Part, vol state.Volume) (*place, error) {
	if part.InPlace {
		host := coverage.HostPathOf(j.View(), vol)
		if host == "" {
			return nil, nil //nolint:nilnil // see above
		}
		part.HostPaths = map[string]string{vol.Name: host}
	}
	return j.locateIn(&j.op, part, vol)
}

// treeAge summarizes a tree.
type treeAge struct {
	hasFiles bool
	newest   time.Time       // the last modification of a file or directory
	tops     map[string]bool // the top directories that have files
}

func (a *treeAge) add(rel string, isFile bool, modified time.Time) {
	top, _, isNested := strings.Cut(rel, "/")
	if top == "lost+found" {
		return
	}
	if modified.After(a.newest) && modified.Before(time.Now()) { // a file from the future says nothing
		a.newest = modified
	}
	a.hasFiles = a.hasFiles || isFile
	if isFile && isNested {
		a.tops[top] = true
	}
}

func (p *place) findAge(ctx context.Context) treeAge {
	age := treeAge{tops: map[string]bool{}}
	_ = p.walk(ctx, func(f walkedFile) error { // what cannot be read is no evidence
		age.add(f.rel, !f.IsDir(), f.ModTime())
		return nil
	})
	return age
}

// doubtSurvivor says why the files of a place may not be the lost node's, or returns "".
func doubtSurvivor(ctx context.Context, repo *restic.Repository, s api.Snapshot, p *place, found treeAge) (string, error) {
	const slack = 2 * time.Second // some file systems and copies round times
	name := p.vol.Name
	if p.hasUnfinishedPatch() {
		return "an earlier restore of " + name + " was interrupted", nil
	}
	saved := treeAge{tops: map[string]bool{}}
	older := ""
	if root := s.Volumes[s.NameOf(p.vol)]; s.Consistency == manifest.ConsistencyDump {
		saved.newest = s.Time
	} else if root != "" {
		err := repo.Walk(ctx, s.ID, root, func(rel string, node restic.Node) {
			isFile, modified := node.Type == "file", node.Modified
			if isFile || node.Type == "dir" {
				saved.add(rel, isFile, modified)
			}
			info, err := os.Lstat(filepath.Join(p.outside(p.path), rel))
			if err == nil && isFile && info.ModTime().Add(slack).Before(modified) {
				older = cmp.Or(older, path.Join(name, rel))
			}
		})
		if err != nil {
			return "", err
		}
	}
	for _, top := range state.Keys(saved.tops) {
		if !found.tops[top] && !p.skips(top) {
			return fmt.Sprintf("%s has files, but lacks those of the snapshot in %.200q", name, top), nil
		}
	}
	switch {
	case older != "":
		return fmt.Sprintf("%.200q is older than in the snapshot", older), nil
	case found.newest.Add(slack).Before(saved.newest):
		return fmt.Sprintf("%s was last changed at %s, before the snapshot", name, found.newest.UTC().Format(time.RFC3339)), nil
	}
	return "", nil
}

// hasUnfinishedPatch reports whether the disk of a place has the journal of any operation on it.
func (p *place) hasUnfinishedPatch() bool {
	_, suffix, _ := strings.Cut(filepath.Base(p.nearby), "-")
	for _, home := range append(p.homes, p.nearby) {
		dir := filepath.Dir(p.outside(home))
		entries, _ := os.ReadDir(dir) // most disks have none
		for _, e := range entries {
			isMarked := func(marker string) bool { return exists(filepath.Join(dir, e.Name(), marker)) }
			if strings.HasSuffix(e.Name(), suffix) && slices.ContainsFunc(markerNames, isMarked) {
				return true
			}
		}
	}
	return false
}
