package main

import (
	"context"
	"errors"
	"io"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/tasks/tarcopy"
)

// taskPath matches STACK/SERVICE:PATH. A local path with a colon can be written with a leading "./".
var taskPath = regexp.MustCompile(`^(\w[\w.-]*/[\w.-]+):(.*)$`)

func (c *cli) cpCmd() *cobra.Command {
	var req api.CopyRequest
	cmd := &cobra.Command{
		Use:   "cp SOURCE DESTINATION",
		Short: "Copy files from or to a running task",
		Long: `Copy a file or directory. Write one of the two arguments as TASK:PATH. If the destination is a
directory, the source is placed inside it; end the source with /. to copy only its contents.
Files outside volumes are lost with the next update. The audit trail records the path.

` + taskHelp + `

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl cp shop/db:/tmp/dump.sql .\n  gitopsctl cp ./images/. shop/web:/srv/uploads",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.cp(cmd.Context(), req, args[0], args[1])
		},
	}
	cmd.Flags().BoolVarP(&req.KeepOwners, "archive", "a", false, "keep the numeric owner and group of each file")
	cmd.Flags().StringVarP(&req.Container, "container", "c", "",
		"use the container with this `name` (default: the main container)")
	return cmd
}

func (c *cli) cp(ctx context.Context, req api.CopyRequest, from, to string) error {
	remote, local := from, to
	if req.Upload = taskPath.MatchString(to); req.Upload {
		remote, local = to, from
	}
	match := taskPath.FindStringSubmatch(remote)
	if match == nil || local == "" || taskPath.MatchString(local) {
		return errors.New("cp needs one local path and one TASK:PATH, such as shop/db:/tmp/dump.sql")
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	limited, stop := c.limit(ctx, readLimit)
	task, container, err := c.findContainer(limited, match[1], req.Container)
	stop()
	if err != nil {
		return err
	}
	req.Task, req.Container, req.Path, req.Actor = task.ID, container, match[2], c.actor()
	r, w := io.Pipe()
	defer r.Close()
	if req.Upload {
		go func() { w.CloseWithError(tarcopy.Pack(w, tarcopy.Place{Path: local})) }()
		return api.CopyFiles.Run(ctx, c.daemon(), req, r, io.Discard)
	}
	go func() { w.CloseWithError(api.CopyFiles.Run(ctx, c.daemon(), req, nil, w)) }()
	return tarcopy.Unpack(r, req.Path, tarcopy.Place{Path: local}, req.KeepOwners)
}

// findTaskPromptly returns a task's ID for a command that has no time limit of its own.
func (c *cli) findTaskPromptly(ctx context.Context, name string) (string, error) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	task, err := c.findTask(ctx, name)
	return task.ID, err
}
