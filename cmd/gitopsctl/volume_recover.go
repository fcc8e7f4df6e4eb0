package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// recoverAll restores the backed-up volumes of all lost nodes. A stack that fails does not hold up the others.
func (c *cli) recoverAll(ctx context.Context, op api.Operation, base snapshotChoice, yes bool) error {
	if err := c.only(); err != nil {
		return err
	}
	if c.request != "" {
		return errors.New("--all takes no --request-id; repeat the command to restore what is left")
	}
	choices, failed := c.chooseRecoveries(ctx, base)
	if len(choices) == 0 {
		return failed
	}
	total := base
	lost := map[string]bool{}
	for _, choice := range choices {
		total.described = append(total.described, choice.described...)
		total.inPlace = total.inPlace || choice.inPlace
		lost[choice.node] = true
	}
	if err := c.confirmDataLoss(ctx, total.describeLoss(), yes); err != nil {
		return errors.Join(failed, err)
	}
	var results []api.VolumeOperation
	for _, choice := range choices {
		op.Stack = choice.stack
		done, err := c.awaitVolumeOperation(ctx, api.RecoverVolumes.With(op, choice.selection))
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", choice.stack, err))
		}
		for _, result := range done {
			if result.Error == "" && !c.structured() {
				fmt.Fprintln(c.out, report.CleanLine(describeVolumeResult(result)))
			}
		}
		results = append(results, done...)
	}
	for _, result := range results { // only now, because a site may need the data of another stack
		if result.Error != "" {
			continue
		}
		if problem := c.checkRestoredSites(ctx, result.Stack); problem != nil {
			c.note("WARNING: the data of %s is in place, but %v; see `gitopsctl status %[1]s`", result.Stack, problem)
		}
	}
	if c.structured() {
		printErr := c.printData(list(results))
		failed = errors.Join(failed, printErr)
	}
	return errors.Join(failed, c.checkNoVolumesOn(ctx, lost))
}

// chooseRecoveries returns a choice for each stack and lost node, and the errors of those that have none.
func (c *cli) chooseRecoveries(ctx context.Context, base snapshotChoice) (choices []snapshotChoice, failed error) {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	backups, err := api.ListVolumeBackups.Call(limited, c.daemon(), api.StackQuery{})
	if err != nil {
		return nil, err
	}
	seen := map[[2]string]bool{}
	for _, b := range backups {
		node := b.Volumes[0].Node
		key := [2]string{b.Stack, node}
		if !b.NodeLost || seen[key] {
			continue
		}
		seen[key] = true
		choice := base
		choice.node = node
		if err := c.chooseSnapshots(ctx, []string{b.Stack}, &choice); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", b.Stack, err))
			continue
		}
		choices = append(choices, choice)
	}
	if len(seen) == 0 {
		return nil, errors.New("no backed-up volume is on a lost node: see `gitopsctl volume ls`")
	}
	return choices, failed
}

// checkNoNewerStandby refuses to replace a standby copy with an older snapshot, unless the user has named that snapshot.
func (c *cli) checkNoNewerStandby(ctx context.Context, choice *snapshotChoice, isNamed bool) error {
	all, err := c.standbys(ctx, "") // it may belong to another stack that shares the volume
	if err != nil {
		return err
	}
	for _, s := range all {
		isOlder := func(volume string) bool {
			return !choice.taken[volume].IsZero() && choice.taken[volume].Before(s.Taken)
		}
		canFailOver := s.FromLost && !s.BeforeRestore && (s.State == api.StandbyCurrent || s.State == api.StandbyStale)
		if !canFailOver || !slices.ContainsFunc(s.Volumes, isOlder) {
			continue
		}
		newer := fmt.Sprintf("the standby copy of %s from %s", standbyName(s), s.Taken.UTC().Format(time.RFC3339))
		if !isNamed {
			return fmt.Errorf("%s is newer than the snapshot; run `gitopsctl failover %s`, or name a snapshot to give it up",
				newer, standbyName(s))
		}
		choice.described = append(choice.described, newer+" is given up")
	}
	return nil
}

// checkNoVolumesOn returns an error that names the volumes in use that are still on the given nodes.
func (c *cli) checkNoVolumesOn(ctx context.Context, nodes map[string]bool) error {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	saved, err := api.ListVolumeBackups.Call(ctx, c.daemon(), api.StackQuery{})
	if err != nil {
		return err
	}
	volumes, err := c.daemon().Volumes(ctx)
	var left []string
	for _, vol := range volumes {
		if nodes[vol.Node] && !vol.Orphan && !vol.Unwritten {
			left = append(left, vol.Name)
			isUnsaved := !slices.ContainsFunc(saved, func(b api.VolumeBackup) bool {
				return b.Snapshot != "" && slices.Contains(volumeKeys(b.Volumes), vol.Key)
			})
			if isUnsaved && vol.Kind == manifest.MountBind {
				c.note("%s has no backup; put its files on the new node, then run `gitopsctl volume forget %s --force`",
					report.CleanLine(vol.Name), manifest.ShellWord(report.CleanLine(vol.Key)))
			}
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("not restored: %s; `gitopsctl status` shows the services that still wait", state.ListSome(left))
	}
	return err
}
