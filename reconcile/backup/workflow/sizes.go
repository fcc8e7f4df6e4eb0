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
	e, _ := coverage.Sizes.Get(v, coverage.SizeKey(part, vol))
	return e.Value.Size, e.Value.Allowance(part.Policy.MaxSize)
}

// applySizes records what the nodes have measured, and removes from a backup what it leaves out. A directory that has
// become large gets an operation of its own.
func (p *planner) applySizes(op *volumes.Operation) (item state.Item) {
	v, c := p.v, p.coverage
	var large []volumes.Part
	records := map[string]coverage.SizeRecord{}
	for i := range op.Parts {
		part := &op.Parts[i]
		if !part.NeedsSizes() {
			continue
		}
		report, _ := op.ReportOf(v, part.Node)
		var kept []state.Volume
		var separated []state.Volume
		for _, vol := range part.Volumes {
			e, _ := coverage.Sizes.Get(v, coverage.SizeKey(*part, vol))
			size := e.Value
			size.Size = report.Sizes[volumes.Key(vol)]
			size.Gaps = part.LeftOut[vol.Name]
			if size.Bytes <= size.Allowance(part.Policy.MaxSize) {
				size.Accepted = size.Bytes
				size.Limit = part.Policy.MaxSize
			}
			isNewlyLarge := p.becomesSeparate(op.Stack, *part, vol, size)
			if isNewlyLarge {
				size.Upload = p.announce(op, *part, vol, size, e.Value)
			}
			records[coverage.SizeKey(*part, vol)] = size
			isAnnounced := isNewlyLarge && !size.Upload.From.IsZero()
			if isNewlyLarge && !isAnnounced && !part.IsSeparate() {
				separated = append(separated, vol)
			}
			hasOwnPart := e.Value.Upload != nil && !part.IsSeparate() // since this operation was queued
			if size.NoData == "" && !isAnnounced && !hasOwnPart && !c.IsTooLarge(op.Stack, *part, vol, size) {
				kept = append(kept, vol)
				part.LeaveOut(vol, slices.Concat(size.Mounts, size.Repositories))
			}
		}
		part.Volumes = kept
		for _, vol := range separated {
			large = append(large, coverage.TakeOut(part, vol))
		}
		kept = part.Volumes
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
	if op.Trigger == volumes.Update { // it waits for no large directory
		return item
	}
	base := volumes.Operation{ID: op.ID, Trigger: op.Trigger, Actor: op.Actor, Stack: op.Stack}
	return append(item, createOperations(base, singly(large), p.now)...)
}

// ParentOf returns the last snapshot with the files of a part, which a backup compares them with, or "".
func ParentOf(v *state.View, stack string, part volumes.Part) string {
	if last := LastResult(v, stack, part).Snapshot; last != "" || !part.IsSeparate() {
		return last
	}
	return coverage.New(v).UploadOf(stack, part).Saved.Filled.ID
}
