package workflow

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// SizeOf returns the size of a volume before its last backup, and the size up to which the next one must count.
func SizeOf(v *state.View, part volumes.Part, vol state.Volume) (last volumes.Size, allowance int64) {
	e, _ := coverage.Sizes.Get(v, volumes.Key(vol))
	return e.Value.Size, e.Value.Allowance(part.Policy.MaxSize)
}

// applySizes records what the nodes have measured, and removes from a backup what it leaves out.
func applySizes(v *state.View, op *volumes.Operation) (item state.Item) {
	c := coverage.New(v)
	records := map[string]coverage.SizeRecord{}
	for i := range op.Parts {
		part := &op.Parts[i]
		if !part.NeedsSizes() {
			continue
		}
		report, _ := op.ReportOf(v, part.Node)
		var kept []state.Volume
		for _, vol := range part.Volumes {
			e, _ := coverage.Sizes.Get(v, volumes.Key(vol))
			size := e.Value
			size.Size = report.Sizes[volumes.Key(vol)]
			size.Gaps = part.LeftOut[vol.Name]
			if size.Bytes <= size.Allowance(part.Policy.MaxSize) {
				size.Accepted = size.Bytes
				size.Limit = part.Policy.MaxSize
			}
			records[volumes.Key(vol)] = size
			if size.NoData == "" && !c.IsTooLarge(op.Stack, *part, vol, size) {
				kept = append(kept, vol)
				part.LeaveOut(vol, slices.Concat(size.Mounts, size.Repositories))
			}
		}
		part.Volumes = kept
		mayHaveFiles := func(vol state.Volume) bool {
			size, isMeasured := report.Sizes[volumes.Key(vol)]
			return !isMeasured || size.Bytes > 0 || size.Partial
		}
		if volumes.IsPlainDefault(&part.Policy) && len(kept) > 0 && !slices.ContainsFunc(kept, mayHaveFiles) {
			part.Policy.Consistency = manifest.ConsistencyLive // a stop would only empty a cache
		}
	}
	for _, key := range state.Keys(records) {
		item = append(item, coverage.Sizes.Set(key, records[key]))
	}
	return item
}
