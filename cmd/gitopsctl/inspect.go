package main

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/spf13/cobra"
)

func (c *cli) inspectCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "inspect TASK",
		Short: "Show the details of a task and its containers",
		Long: `Show a task and the container runtime's record, as JSON or YAML.
Values that look like secrets are masked.

` + taskHelp + `

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl inspect shop/web.1",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			task, err := c.findTask(ctx, args[0])
			if err != nil {
				return err
			}
			record, err := c.daemon().Inspect(ctx, task.ID)
			if err != nil {
				return err
			}
			if c.output == "" {
				c.output = "json"
			}
			return c.printData(struct {
				Task    any             `json:"task"`
				Runtime json.RawMessage `json:"runtime"`
			}{task, bytes.TrimSpace(record)})
		}),
	}
}
