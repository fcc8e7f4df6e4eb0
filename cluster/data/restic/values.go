package restic

import (
	"bytes"
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// The generated values that belong to a snapshot are a small snapshot of their own, with the same operation and
// service. A snapshot of standard input has room for only one file, and tags are visible in the process list.
const (
	valuesTag  = "gitopsd-values"
	valuesFile = "generated-values.json"
)

// BackupValues stores the generated values for the snapshot s, which need not exist yet.
func (r *Repository) BackupValues(ctx context.Context, s *api.Snapshot, values []byte) error {
	args := []string{"backup", "--quiet", "--host=" + s.Node, "--stdin", "--stdin-filename=" + valuesFile, "--tag=" + valuesTag}
	for _, tag := range [][]string{{"cluster", s.Cluster}, {"stack", s.Stack}, {"service", s.Service}, {"operation", s.Operation}} {
		args = append(args, "--tag="+encodeTag(tag...))
	}
	return r.run(ctx, bytes.NewReader(values), nil, args...)
}

// ValueSnapshots lists the snapshots of a stack's generated values, oldest first.
func (r *Repository) ValueSnapshots(ctx context.Context, stack string) ([]api.Snapshot, error) {
	return r.listTagged(ctx, valuesTag, encodeTag("stack", stack))
}

// BelongsTo reports whether a snapshot of generated values was taken for the snapshot s.
func BelongsTo(values, s api.Snapshot) bool {
	return values.Cluster == s.Cluster && values.Operation == s.Operation && values.Service == s.Service
}

// ValuesOf returns the generated values that were stored for a snapshot, or nil.
func (r *Repository) ValuesOf(ctx context.Context, s api.Snapshot) ([]byte, error) {
	all, err := r.ValueSnapshots(ctx, s.Stack)
	for _, values := range all {
		if BelongsTo(values, s) {
			var data bytes.Buffer
			err := r.Dump(ctx, values.ID, "/"+valuesFile, &data)
			return data.Bytes(), err
		}
	}
	return nil, err
}
