package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

const backupTargetHelp = `

TARGET is STACK, STACK/SERVICE or a volume. It needs a backup policy (x-gitops: backup, or
defaults.backup in gitops.yaml).

Exit codes: 0 success, 2 error.`

var errNoBackup = errors.New("no backed-up volume")

func volumeKeys(volumes []state.Volume) (keys []string) {
	for _, vol := range volumes {
		keys = append(keys, state.VolumeKey(vol.Node, vol.Kind, vol.Name))
	}
	return keys
}

// findBackups returns the backed-up volumes of a stack or service, or a single volume.
func (c *cli) findBackups(ctx context.Context, target string) ([]api.VolumeBackup, error) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	all, err := api.ListVolumeBackups.Call(ctx, c.daemon(), api.StackQuery{})
	if err != nil {
		return nil, err
	}
	var found []api.VolumeBackup
	var volumes []api.VolumeInfo
	owners := map[string]api.VolumeBackup{}
	for _, b := range all {
		if b.Stack == target || state.ServiceKey(b.Stack, b.Service) == target {
			found = append(found, b)
		}
		for i, key := range volumeKeys(b.Volumes) {
			if _, seen := owners[key]; !seen {
				owners[key], volumes = b, append(volumes, api.VolumeInfo{Key: key, Volume: b.Volumes[i]})
			}
		}
	}
	if len(found) > 0 {
		return found, nil
	}
	vol, err := api.FindVolume(volumes, target)
	if api.KindOf(err) == api.NotFound {
		return nil, fmt.Errorf("%s has %w: check the name; %s", target, errNoBackup, api.UnsavedDataHint)
	}
	b := owners[vol.Key]
	b.Volumes = []state.Volume{vol.Volume}
	b.TooLarge = nil // the user has named it
	return []api.VolumeBackup{b}, err
}

func (c *cli) volumeSnapshotsCmd() *cobra.Command {
	var repository string
	cmd := &cobra.Command{
		Use:   "snapshots TARGET",
		Short: "List the snapshots of volumes",
		Long: `List snapshots, oldest first. With --repository, an admin can list those of any stack, including
one that no longer exists.` + backupTargetHelp,
		Example:           "  gitopsctl volume snapshots shop -o wide",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			all, err := c.findSnapshots(ctx, args[0], repository)
			if err != nil {
				return err
			}
			t := table{
				columns: []string{"ID", "TAKEN", "SERVICE", "REPLICA", "TRIGGER", "CONSISTENCY", "SIZE", "REVISION"},
				wide:    []string{"NODE", "IMAGE", "CLUSTER"},
			}
			for _, s := range all {
				t.add(s.ID, text(fmt.Sprintf("%.8s", s.ID)), text(c.when(s.Time)), text(s.Service), text(s.Replica),
					text(s.Trigger), text(string(s.Consistency)), text(plain.Size(s.Bytes)),
					text(revision(s.Revision)),
					text(s.Node), text(s.Images[s.Service]), text(s.Cluster))
			}
			if i := slices.IndexFunc(all, func(s api.Snapshot) bool { return s.Foreign }); i >= 0 {
				c.note("some snapshots are of another cluster, such as %s; -o wide shows which", report.CleanLine(all[i].Cluster))
			}
			return c.print(&t, list(all))
		}, "wide", "name"),
	}
	cmd.Flags().StringVar(&repository, "repository", "", "read the repository of this `name`; TARGET is then a stack")
	return cmd
}

func (c *cli) findSnapshots(ctx context.Context, target, repository string) ([]api.Snapshot, error) {
	ctx, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	if repository != "" {
		return api.ListSnapshots.Call(ctx, c.daemon(), api.SnapshotQuery{Stack: target, Repository: repository})
	}
	backups, err := c.findBackups(ctx, target)
	if err != nil {
		return nil, err
	}
	all, err := api.ListSnapshots.Call(ctx, c.daemon(), api.SnapshotQuery{Stack: backups[0].Stack})
	return slices.DeleteFunc(all, func(s api.Snapshot) bool {
		matches := func(b api.VolumeBackup) bool { return slices.ContainsFunc(b.Volumes, s.Has) }
		return target != backups[0].Stack && !slices.ContainsFunc(backups, matches)
	}), err
}

// snapshotChoice is the input and result of chooseSnapshots.
type snapshotChoice struct {
	isForPath bool // only one file or directory is restored

	from, repository string // overrides that need an admin
	nodeLost         bool   // select only the volumes of lost nodes
	node             string // if set, only those of this lost node
	takesNewest      bool   // even a suspect one, which a rehearsal can confirm
	needsAll         bool   // data that the snapshots lack is an error

	stack     string
	selection api.SnapshotSelection
	described []string
	taken     map[string]time.Time // of the selected snapshot, by volume name
	hasDump   bool                 // for a host path
	inPlace   bool                 // a selected dump is loaded over data that is not kept
}

// volumesIn returns the volumes of b that a snapshot can fill. Only --from fills one with the data of another.
func (choice *snapshotChoice) volumesIn(s api.Snapshot, b api.VolumeBackup) []state.Volume {
	return slices.DeleteFunc(slices.Clone(b.Volumes), func(vol state.Volume) bool {
		isImported := s.Stack == choice.from && s.NameOf(vol) != ""
		isOtherDirectory := vol.Kind == manifest.MountBind && s.NodeID != vol.Node && s.Service != b.Service
		return !isImported && (!s.Has(vol) || isOtherDirectory)
	})
}

func (choice *snapshotChoice) describeLoss() string {
	loss := strings.Join(choice.described, ", ") + "; later writes are discarded"
	if choice.nodeLost && choice.selection.Existing != api.ReplaceExisting {
		loss += ", but a host path that still has its files keeps them"
	}
	if choice.inPlace {
		loss += ", and no copy of the current data on the host path is kept"
	}
	return loss
}

// chooseSnapshots resolves the arguments TARGET [SNAPSHOT].
func (c *cli) chooseSnapshots(ctx context.Context, args []string, choice *snapshotChoice) error {
	backups, err := c.findBackups(ctx, args[0])
	if errors.Is(err, errNoBackup) {
		return fmt.Errorf("%w; to use the snapshots of a removed policy, commit that policy again", err)
	} else if err != nil {
		return err
	}
	if choice.nodeLost {
		backups = slices.DeleteFunc(backups, func(b api.VolumeBackup) bool {
			return !b.NodeLost || choice.node != "" && b.Volumes[0].Node != choice.node
		})
		if len(backups) == 0 {
			return fmt.Errorf("%s has no backed-up volume on a lost node: see `gitopsctl node ls`, "+
				"or restore without --node-lost", args[0])
		}
	}
	if backups = c.skipTooLarge(backups); len(backups) == 0 {
		return fmt.Errorf("%s has no other backed-up data", args[0])
	}
	choice.stack = backups[0].Stack
	choice.taken = map[string]time.Time{}
	if choice.from != "" || choice.repository != "" {
		choice.selection.Repository = cmp.Or(choice.repository, backups[0].Repository)
	}
	all, err := c.findSnapshots(ctx, cmp.Or(choice.from, choice.stack), choice.selection.Repository)
	if err != nil {
		return err
	}
	id := strings.Join(args[1:], "")
	if len(args) > 1 && !api.IsSnapshotID(id) {
		return fmt.Errorf("invalid snapshot ID %q: use 8 to 64 hex digits", id)
	}
	if id != "" {
		all = withSiblings(all, id, choice.takesNewest)
	}
	var lacks []string
	for _, b := range backups {
		for _, vol := range choice.addNewest(all, b, id != "" && len(backups) == 1) {
			isOfService := slices.ContainsFunc(all, func(s api.Snapshot) bool { return s.Service == b.Service })
			mayLack := vol.Kind.IsWorkCopy() || b.Default || b.IsPending // it may be newer than the last backup
			switch {
			case mayLack && choice.isForPath:
				continue
			case mayLack && id != "":
				c.note("WARNING: left out, because snapshot %.8s does not have it: %s", id, vol.Name)
			case mayLack:
				c.note("WARNING: left out, because it has no snapshot: %s", vol.Name)
			case id == "":
				return fmt.Errorf("volume %s has no snapshot: select the volumes or the snapshot to use", vol.Name)
			}
			if mayLack && !vol.Unwritten && (id == "" || isOfService) {
				lacks = append(lacks, vol.Name)
			}
		}
	}
	if len(choice.described) == 0 {
		return fmt.Errorf("%s has no %s: see `gitopsctl volume snapshots %[1]s`", args[0], strings.TrimSpace("snapshot "+id))
	}
	if len(lacks) > 0 && choice.needsAll {
		return fmt.Errorf("the backup lacks %s, and the rest may not work without that; pass --partial to restore only the rest",
			report.CleanLine(state.ListSome(lacks)))
	}
	if choice.nodeLost {
		return c.checkNoNewerStandby(ctx, choice, id != "")
	}
	return nil
}

// withSiblings returns the snapshot with an ID. Unless it is wanted alone, it adds those that the same backup has taken
// of the service's other parts, if one of the two is a large directory.
func withSiblings(all []api.Snapshot, id string, isAlone bool) []api.Snapshot {
	named := slices.DeleteFunc(slices.Clone(all), func(s api.Snapshot) bool { return !strings.HasPrefix(s.ID, id) })
	if len(named) != 1 || isAlone {
		return named
	}
	replica, isSeparate := volumes.SplitReplica(named[0].Replica)
	return slices.DeleteFunc(slices.Clone(all), func(s api.Snapshot) bool {
		other, isOtherSeparate := volumes.SplitReplica(s.Replica)
		isSameRun := s.Service == named[0].Service && volumes.RunOf(s.Operation) == volumes.RunOf(named[0].Operation)
		isSibling := isSameRun && other == replica && s.Replica != named[0].Replica && (isSeparate || isOtherSeparate)
		return s.ID != named[0].ID && !isSibling
	})
}

// skipTooLarge removes the volumes that have outgrown their backups, and says how to restore them anyway.
func (c *cli) skipTooLarge(all []api.VolumeBackup) (backups []api.VolumeBackup) {
	for _, b := range all {
		flags := ""
		if b.NodeLost {
			flags = " --node-lost"
		}
		b.Volumes = slices.DeleteFunc(slices.Clone(b.Volumes), func(vol state.Volume) bool {
			isSkipped := slices.Contains(b.TooLarge, vol.Name)
			if isSkipped {
				c.note("WARNING: left out, because it has become too large for backups: %s; for its last snapshot, run "+
					"`gitopsctl volume restore %s%s`", report.CleanLine(vol.Name), manifest.ShellWord(report.CleanLine(vol.Name)), flags)
			}
			return isSkipped
		})
		if len(b.Volumes) > 0 {
			backups = append(backups, b)
		}
	}
	return backups
}

// addNewest selects the newest snapshot of each volume, and returns the volumes without one. Unless
// anyNode is set, a replica of a global service gets only the snapshots of its node, and no volume those
// of a separate copy. Another cluster's snapshot is selected only if this cluster has none, and a suspect
// one only if there is no other.
func (choice *snapshotChoice) addNewest(all []api.Snapshot, b api.VolumeBackup, anyNode bool) []state.Volume {
	node := b.Volumes[0].Node
	replica, _ := volumes.SplitReplica(b.Replica)
	hasOwn := false
	own := slices.DeleteFunc(slices.Clone(all), func(s api.Snapshot) bool { return s.Foreign })
	isSuspect := func(s api.Snapshot) bool {
		why := s.Suspect
		if s.ID == b.Snapshot { // a rehearsal may have confirmed it, and earlier releases did not mark every snapshot
			why = b.Suspect
		}
		return why != "" && !choice.takesNewest
	}
	good := slices.DeleteFunc(slices.Clone(own), isSuspect)
	for _, s := range slices.Backward(slices.Concat(all, slices.DeleteFunc(slices.Clone(all), isSuspect), own, good)) {
		taken, isOfDirectory := volumes.SplitReplica(s.Replica)
		volumes := choice.volumesIn(s, b)
		isSeparate := replica == node || taken == s.NodeID || slices.Contains(b.RejectedNodes, s.NodeID)
		otherNode := !anyNode && isSeparate && s.NodeID != node
		if len(volumes) == 0 || otherNode || hasOwn && !isOfDirectory || s.Repository != cmp.Or(choice.selection.Repository, b.Repository) {
			continue
		}
		use := api.SnapshotUse{Snapshot: s.ID, Service: b.Service, Volumes: volumeKeys(volumes)}
		choice.selection.Items, choice.inPlace = append(choice.selection.Items, use), choice.inPlace || b.InPlace && (!b.KeepsCopy || b.NodeLost)
		choice.hasDump = choice.hasDump || b.InPlace
		origin := ""
		if s.Foreign {
			origin = report.CleanLine(fmt.Sprintf(", taken by ANOTHER CLUSTER, %s, on node %s", s.Cluster, s.Node))
		}
		isSkipped := func(o api.Snapshot) bool {
			return o.Time.After(s.Time) && isSuspect(o) && len(choice.volumesIn(o, b)) > 0
		}
		if isSuspect(s) {
			origin += "; it is suspect"
		} else if at := slices.IndexFunc(own, isSkipped); at >= 0 {
			origin += fmt.Sprintf("; the newer %.8s is suspect", own[at].ID)
		}
		var names []string
		for _, vol := range volumes {
			name := vol.Name
			if bytes, isKnown := s.DiskBytes[s.NameOf(vol)]; isKnown && bytes == 0 && b.Default {
				name += " (empty in the snapshot)"
			}
			names = append(names, name)
			choice.taken[vol.Name] = s.Time
		}
		if s.Consistency == manifest.ConsistencyDump && len(names) > 1 && !b.InPlace {
			names = []string{strings.Join(names, " and ") + " are emptied, and what the dump contains"}
		}
		for _, name := range names {
			choice.described = append(choice.described, fmt.Sprintf("%s returns to %s (snapshot %.8s, revision %s%s)",
				name, s.Time.UTC().Format(time.RFC3339), s.ID, revision(s.Revision), origin))
		}
		b.Volumes = slices.DeleteFunc(slices.Clone(b.Volumes), func(v state.Volume) bool {
			return slices.Contains(volumes, v)
		})
		// An older one would bring back a directory that is now left out.
		hasOwn = hasOwn || b.Default && s.Service == b.Service && !isOfDirectory
	}
	return b.Volumes
}

func (c *cli) volumeVerifyCmd() *cobra.Command {
	var restore bool
	cmd := &cobra.Command{
		Use:   "verify TARGET [SNAPSHOT] [-- COMMAND...]",
		Short: "Check that a snapshot can be read or restored",
		Long: `Download and authenticate all data of a snapshot, by default the newest one. If it is damaged, status
prints the repair, and retention keeps the volume's snapshots until the newest one passes.

With --restore, restore it into scratch volumes and start the service on them, without a network. The
health check must pass, and then COMMAND, which defaults to backup.verify.command. The live service
is not touched.` + backupTargetHelp,
		Example: "  gitopsctl volume verify shop/db\n" +
			"  gitopsctl volume verify shop/db --restore -- psql -U postgres shop -c 'table orders limit 1'",
		Args: func(cmd *cobra.Command, args []string) error {
			args, command := splitAtDash(cmd, args)
			if len(command) > 0 && !restore {
				return errors.New("a command needs --restore")
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			args, command := splitAtDash(cmd, args)
			choice := snapshotChoice{takesNewest: true}
			if err := c.chooseSnapshots(cmd.Context(), args, &choice); err != nil {
				return err
			}
			op := api.Operation{Stack: choice.stack}
			if restore {
				rehearsal := api.Rehearsal{SnapshotSelection: choice.selection, Command: command}
				return c.runVolumeOperation(cmd.Context(), api.RehearseRestore.With(op, rehearsal))
			}
			return c.runVolumeOperation(cmd.Context(), api.VerifyVolumes.With(op, choice.selection))
		},
	}
	cmd.Flags().BoolVar(&restore, "restore", false, "rehearse a restore in an isolated task")
	return cmd
}

// splitAtDash separates the arguments before "--" from those after it. A leading "--" only ends the flags.
func splitAtDash(cmd *cobra.Command, args []string) (before, after []string) {
	if at := cmd.ArgsLenAtDash(); at > 0 {
		return args[:at], args[at:]
	}
	return args, nil
}

// writeBackups adds the age of backups to the status.
func (c *cli) writeBackups(ctx context.Context, stack string) {
	all, err := api.ListVolumeBackups.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
	if err != nil || len(all) == 0 {
		return
	}
	t := table{
		columns: []string{"BACKUP", "REPLICA", "REPOSITORY", "LAST SUCCESS", "SIZE", "NEXT", "RESTORE TESTED", "STATE"},
	}
	for _, b := range all {
		result := cell{"ok", report.Good}
		switch {
		case b.Damage != "":
			result = cell{"damaged", report.Bad}
		case b.Error != "":
			result = cell{"failed", report.Bad}
		case b.SnapshotMissing:
			result = cell{"no snapshot in this repository", report.Bad}
		case b.IsPending:
			result = cell{"incomplete", report.Warn}
		case b.LastSuccess.IsZero():
			result = cell{"none yet", report.Warn}
		case b.VerifyError != "":
			result = cell{"rehearsal failed", report.Bad}
		case b.Incomplete != "":
			result = cell{"incomplete", report.Warn}
		case b.Suspect != "":
			result = cell{"suspect", report.Warn}
		case b.RetentionError != "":
			result = cell{"retention failed", report.Warn}
		}
		key := state.ServiceKey(b.Stack, b.Service)
		t.add(key, text(key), text(b.Replica), text(b.Repository), text(c.when(b.LastSuccess)),
			text(plain.Size(b.Bytes)), text(c.ahead(b.Next)), text(c.when(b.LastVerified)), result)
	}
	fmt.Fprintln(c.out)
	c.writeTable(&t)
}
