package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// This file lists snapshots. Before restic 0.20, a listing skips one whose file is damaged or has just been deleted.
// Since then it fails, so it is repeated for the others.

// maxUnreadable limits those repetitions.
const maxUnreadable = 100

var (
	unreadableSnapshot = regexp.MustCompile(`(?:failed to load snapshot |Load\w*\(<snapshot/)([0-9a-f]{8,64})`)
	unknownSnapshot    = regexp.MustCompile(`no matching ID found`)
)

// lacksSnapshot reports whether a command has failed at a snapshot that is missing or cannot be read.
func lacksSnapshot(err error) bool {
	return err != nil && (unreadableSnapshot.MatchString(err.Error()) || unknownSnapshot.MatchString(err.Error()))
}

// adviseOnSnapshotFile returns the repair for the damaged file of a snapshot.
func adviseOnSnapshotFile(id string) string {
	return fmt.Sprintf("if its file is damaged, delete snapshots/%.8s* from the repository, which affects no other snapshot", id)
}

// Snapshot returns a snapshot by its ID.
func (r *Repository) Snapshot(ctx context.Context, id string) (api.Snapshot, error) {
	if api.IsSnapshotID(id) {
		found, err := r.readSnapshots(ctx, id)
		if err != nil && !lacksSnapshot(err) {
			return api.Snapshot{}, err
		}
		if len(found) == 1 && slices.Contains(found[0].Tags, markerTag) {
			return found[0].decode(r.Name), nil
		}
	}
	return api.Snapshot{}, fmt.Errorf("repository %s: snapshot %.8s does not exist or is unreadable; "+
		"see `gitopsctl volume snapshots`; %s", r.Name, id, adviseOnSnapshotFile(id))
}

// listTagged returns the readable snapshots that have all of some tags, oldest first.
func (r *Repository) listTagged(ctx context.Context, tags ...string) (all []api.Snapshot, err error) {
	stored, err := r.readSnapshots(ctx, "--tag="+strings.Join(tags, ","))
	if lacksSnapshot(err) {
		stored, err = r.readOneByOne(ctx)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range stored {
		isLacking := func(tag string) bool { return !slices.Contains(s.Tags, tag) }
		if api.IsSnapshotID(s.ID) && !slices.ContainsFunc(tags, isLacking) {
			all = append(all, s.decode(r.Name))
		}
	}
	slices.SortStableFunc(all, func(a, b api.Snapshot) int { return a.Time.Compare(b.Time) })
	return all, nil
}

// readOneByOne returns the snapshots that can be read.
func (r *Repository) readOneByOne(ctx context.Context) (all []storedSnapshot, err error) {
	ids, err := r.listIDs(ctx)
	for failures := 0; err == nil && len(ids) > 0; {
		chunk := ids[:min(len(ids), maxArguments)]
		var some []storedSnapshot
		some, err = r.readSnapshots(ctx, chunk...)
		switch {
		case err == nil:
			all = append(all, some...)
			ids = ids[len(chunk):]
		case !lacksSnapshot(err) || failures == maxUnreadable:
		case unreadableSnapshot.MatchString(err.Error()):
			damaged := unreadableSnapshot.FindStringSubmatch(err.Error())[1]
			ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return strings.HasPrefix(id, damaged) })
			err = nil
			failures++
		default:
			ids, err = r.existing(ctx, ids)
			failures++
		}
	}
	return all, err
}

func (r *Repository) readSnapshots(ctx context.Context, selection ...string) (stored []storedSnapshot, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	invalid := io.ErrUnexpectedEOF
	out := &lineWriter{handle: func(line []byte) { invalid = json.Unmarshal(line, &stored) }}
	if err := r.run(ctx, nil, out, append([]string{"snapshots", "--json", "--no-lock"}, selection...)...); err != nil {
		return nil, err
	}
	if invalid != nil {
		return nil, fmt.Errorf("repository %s: read the list of snapshots: %w", r.Name, invalid)
	}
	return stored, nil
}

// listIDs reads no snapshot's file.
func (r *Repository) listIDs(ctx context.Context) (ids []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	out := &lineWriter{handle: func(line []byte) {
		if id := strings.TrimSpace(string(line)); api.IsSnapshotID(id) {
			ids = append(ids, id)
		}
	}}
	err = r.run(ctx, nil, out, "list", "snapshots", "--no-lock")
	return ids, err
}

// existing returns those of some full IDs that the repository has.
func (r *Repository) existing(ctx context.Context, ids []string) ([]string, error) {
	all, err := r.listIDs(ctx)
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !slices.Contains(all, id) }), err
}
