package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

const nodeExitCodes = "\n\nExit codes: 0 success, 2 error or a node that did not answer."

func (c *cli) imageCmd() *cobra.Command {
	return parent("image", "List and remove the images on the nodes", `List and remove the images on the nodes.
Nodes remove unused images by themselves, and those of earlier revisions when the disk fills up.`,
		c.imageListCmd(), c.imagePruneCmd(), c.imageScansCmd())
}

func (c *cli) imageListCmd() *cobra.Command {
	var q api.DiskQuery
	cmd := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the images on each node",
		Long: `List the images on each node, oldest first. SIZE includes layers that other images share.` +
			nodeExitCodes,
		Example: "  gitopsctl image ls --node n1",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			nodes, err := api.ListImages.Call(ctx, c.daemon(), q)
			if err != nil {
				return err
			}
			return c.printImages(nodes)
		}, "wide", "name"),
	}
	cmd.Flags().StringVar(&q.Node, "node", "", "only this `NODE`")
	return cmd
}

// imageName prefers a tag to a digest.
func imageName(img api.ImageInfo) string {
	if i := slices.IndexFunc(img.Names, func(name string) bool { return !strings.Contains(name, "@") }); i >= 0 {
		return img.Names[i]
	}
	repository, _, _ := strings.Cut(append(img.Names, "")[0], "@")
	return repository
}

func nodeError(node, cause string) error {
	if cause == "" {
		return nil
	}
	return fmt.Errorf("node %s: %s", node, cause)
}

func (c *cli) printImages(nodes []api.NodeImages) error {
	t := table{columns: []string{"NODE", "IMAGE", "DIGEST", "SIZE", "ADDED", "STATUS", "STACKS"}, wide: []string{"NAMES"}}
	var errs []error
	for _, n := range nodes {
		errs = append(errs, nodeError(n.Node, n.Error))
		for _, img := range n.Images {
			status := string(img.Status)
			if img.Imported {
				status += ", imported"
			}
			_, digest, _ := strings.Cut(img.Digest, ":")
			t.add(imageName(img), text(n.Node), text(imageName(img)), text(fmt.Sprintf("%.12s", digest)),
				text(plain.Size(img.Size)), text(c.when(img.Added)), text(status),
				text(strings.Join(img.Stacks, ",")), text(strings.Join(img.Names, ",")))
		}
	}
	return errors.Join(append(errs, c.print(&t, list(nodes)))...)
}

func (c *cli) imagePruneCmd() *cobra.Command {
	var req api.PruneRequest
	var yes bool
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove the images that no service uses",
		Long: `Remove the images that neither a current nor an earlier revision uses, and the build caches.
Images in use always stay. The command needs no leader, so it works on a full disk.` + nodeExitCodes,
		Example: "  gitopsctl image prune --history --dry-run",
		Args:    cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			if req.Imported && !req.DryRun && !yes {
				const question = "imported images that are not in use will be removed, and cannot be fetched again"
				if err := c.ask(ctx, question, "--yes"); err != nil {
					return err
				}
			}
			return c.pruneImages(ctx, req)
		}, "wide"),
	}
	f := cmd.Flags()
	f.StringVar(&req.Node, "node", "", "only this `NODE`")
	f.BoolVar(&req.History, "history", false, "also the images of earlier revisions; a rollback fetches them again")
	f.BoolVar(&req.Imported, "imported", false, "also imported images, which cannot be fetched again")
	f.BoolVar(&req.DryRun, "dry-run", false, "list the images without removing them")
	f.BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt of --imported")
	return cmd
}

func (c *cli) pruneImages(ctx context.Context, req api.PruneRequest) error {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	nodes, err := api.PruneImages.Call(ctx, c.daemon(), req)
	if err != nil {
		return err
	}
	var count int
	var size, files, caches int64
	var errs []error
	for _, n := range nodes {
		count += len(n.Images)
		size += n.Size
		files += n.Files
		caches += n.BuildCaches
		errs = append(errs, nodeError(n.Node, n.Error))
	}
	err = errors.Join(errs...)
	if count > 0 || c.structured() {
		err = c.printImages(nodes)
	}
	verb := "removed"
	if req.DryRun {
		verb = "would remove"
	}
	freed := ""
	if count > 0 {
		freed = ", " + plain.Size(size)
	}
	if files > 0 {
		freed += ", and " + plain.Size(files) + " of files that earlier revisions mounted"
	}
	if caches > 0 {
		freed += ", and " + plain.Size(caches) + " of build caches"
	}
	if !c.structured() {
		fmt.Fprintf(c.out, "%s %s%s\n", verb, state.Count(count, "image"), freed)
	}
	return err
}

func (c *cli) diskCmd() *cobra.Command {
	var q api.DiskQuery
	cmd := &cobra.Command{
		Use:   "disk",
		Short: "Show what takes disk space on each node",
		Long: `Show the space that images, containers, volumes, logs, build caches and the cluster's state take on
each node. RECLAIMABLE is what image prune --history frees. A size with ">" could not be measured
completely in 15 seconds. Host paths and a source's own dataRoot are not counted.` + nodeExitCodes,
		Example: "  gitopsctl disk",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			nodes, err := api.GetDiskUsage.Call(ctx, c.daemon(), q)
			if err != nil {
				return err
			}
			return c.printDisks(nodes)
		}, "wide"),
	}
	cmd.Flags().StringVar(&q.Node, "node", "", "only this `NODE`")
	return cmd
}

func (c *cli) printDisks(nodes []api.NodeDisk) error {
	t := table{columns: []string{"NODE", "KIND", "USED", "RECLAIMABLE", "DISK FREE", "DISK SIZE"}, wide: []string{"PATH"}}
	unlessZero := func(size int64) cell {
		if size == 0 {
			return text("")
		}
		return text(plain.Size(size))
	}
	var errs []error
	for _, n := range nodes {
		errs = append(errs, nodeError(n.Node, n.Error))
		for _, use := range n.Uses {
			used, free := plain.Size(use.Used), text(plain.Size(use.Free))
			if use.Partial {
				used = ">" + used
			}
			if use.Size == 0 {
				free = text("")
			}
			t.add(n.Node, text(n.Node), text(use.Kind), text(used), unlessZero(use.Reclaimable), free,
				unlessZero(use.Size), text(use.Path))
		}
	}
	return errors.Join(append(errs, c.print(&t, list(nodes)))...)
}
