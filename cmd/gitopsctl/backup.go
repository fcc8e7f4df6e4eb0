package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) backupCmd() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use: "backup FILE|- --to KEY", Short: "Write an encrypted backup of the cluster state",
		Long: `Write a backup of the cluster state to FILE, or with - to standard output. It contains sources
and their credentials, stacks, approvals, history, secrets and the files of retained revisions.
It does not contain volume data.

A server encrypts the backup to an age public key and records the user and key in the audit
trail. Create a key pair with age-keygen -o KEYFILE; no node needs the private key. Restore with
gitopsd restore FILE --identity KEYFILE.

Exit codes: 0 success, 2 error (any partial output is unusable).`,
		Example: "  gitopsctl backup cluster.age --to \"$(age-keygen -y key.txt)\"\n" +
			"  gitopsctl backup - --to \"$KEY\" > /mnt/backup/cluster.age",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if c.output != "" {
				return fmt.Errorf("-o %s is not supported by backup: omit -o", c.output)
			}
			if to == "" {
				return errors.New("--to is required: pass an age public key; `age-keygen -o KEYFILE` creates one")
			}
			ctx, cancel := c.limit(cmd.Context(), 0)
			defer cancel()
			if args[0] != "-" {
				return c.backupFile(ctx, args[0], to)
			}
			if c.outTTY {
				return errors.New("refusing to write a backup to a terminal: name a file or redirect stdout")
			}
			_, err := c.backup(ctx, c.out, to)
			return err
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "encrypt to this age public `key` (age1...)")
	return cmd
}

// backup writes one, and returns its size.
func (c *cli) backup(ctx context.Context, w io.Writer, to string) (int64, error) {
	file, missing, err := c.daemon().Backup(ctx, api.BackupRequest{ID: api.NewRequestID(), To: to, Actor: c.actor()})
	if err != nil {
		return 0, err
	}
	defer file.Close()
	n, err := io.Copy(w, file)
	if err != nil {
		return n, fmt.Errorf("the backup failed after %d bytes and is unusable: %w", n, err)
	}
	if missing > 0 {
		c.note("WARNING: the backup lacks %s that no node has; `gitopsd restore` lists them", plural(missing, "file"))
	}
	return n, nil
}

// backupFile writes a file that is there when it is whole, and never replaces one.
func (c *cli) backupFile(ctx context.Context, path, to string) (err error) {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s already exists: choose another file or remove it", path)
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".backup-*") // mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	n, err := c.backup(ctx, f, to)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	if err = errors.Join(f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	c.note("Wrote %s (%d bytes), encrypted to %s. It does not include volume data.", path, n, to)
	return nil
}
