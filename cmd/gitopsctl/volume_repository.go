package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) repositoryCmd() *cobra.Command {
	return parent("repository", "Manage backup repositories",
		`Add, list and remove the restic repositories that stacks name in x-gitops: backup.

Exit codes: 0 success, 2 error.`,
		c.repositoryAddCmd(), c.repositoryListCmd(), c.repositoryRemoveCmd())
}

func (c *cli) repositoryAddCmd() *cobra.Command {
	var spec api.RepositorySpec
	var stateKey string
	files := []struct {
		flag, content string
		into          *string
	}{
		{"password-file", "repository password", (*string)(&spec.Password)},
		{"secret-key-file", "S3 secret key", (*string)(&spec.SecretKey)},
		{"ca-file", "CA certificate of the S3 server", &spec.CACert},
		{"ssh-key-file", "private SSH key", (*string)(&spec.SSHKey)},
		{"known-hosts-file", "SSH host keys", &spec.KnownHosts},
	}
	cmd := &cobra.Command{
		Use:   "add NAME URL",
		Short: "Add a backup repository or replace its settings",
		Long: `Open a restic repository from this node, create it if it does not exist, and store its credentials
encrypted. URL is /PATH, s3:https://HOST/BUCKET, sftp:USER@HOST:PATH or sftp://USER@HOST:PORT//PATH.
Without --password-file, the password is read from standard input.

Backups also save the cluster's state with its secrets, if the repository has a key for that.
A new repository gets the key of the others. The first gets the one in gitopsd/state-key.txt of
your configuration directory, which is created if it is missing. Adding it again keeps its key.
Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume repository add nas /mnt/nas/backups --password-file password.txt",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			for _, f := range files {
				if path := cmd.Flag(f.flag).Value.String(); path != "" {
					data, err := readFile(path, manifest.MaxSecret)
					if err != nil {
						return fmt.Errorf("--%s: %w", f.flag, err)
					}
					*f.into = strings.TrimSpace(string(data)) // as restic reads a password file
				}
			}
			if !cmd.Flag("password-file").Changed {
				password, err := c.readSecret(cmd.Context(), "the repository password")
				if err != nil {
					return err
				}
				spec.Password = api.Word(strings.TrimSpace(string(password)))
			}
			if stateKey != "" {
				var err error
				if spec.StateRecipient, err = c.loadStateKey(stateKey); err != nil {
					return fmt.Errorf("--state-key-file: %w", err)
				}
			}
			spec.Name, spec.URL = args[0], args[1]
			return c.addRepository(cmd.Context(), spec)
		},
	}
	for _, f := range files {
		cmd.Flags().String(f.flag, "", "read the "+f.content+" from this `file`")
	}
	cmd.Flags().StringVar(&spec.AccessKeyID, "access-key-id", "", "S3 access key `ID`")
	cmd.Flags().StringVar(&spec.Region, "region", "", "S3 `region`")
	cmd.Flags().StringSliceVar(&spec.Stacks, "stack", nil, "allow only these `stacks` (default all)")
	cmd.Flags().StringVar(&spec.StateRecipient, "state-to", "",
		"allow backups of the cluster state, encrypted to this age public `key`")
	cmd.Flags().StringVar(&stateKey, "state-key-file", "", "like --state-to, with the key in this `file`, created if missing")
	cmd.Flags().BoolVar(&spec.NoState, "no-state", false, "do not back up the cluster state there")
	cmd.MarkFlagsMutuallyExclusive("state-to", "state-key-file", "no-state")
	return cmd
}

// loadStateKey returns the public key of an age key file, which it creates if there is none.
func (c *cli) loadStateKey(path string) (string, error) {
	var key *seal.Key
	text, err := readFile(path, manifest.MaxSecret)
	if err == nil {
		key, err = seal.ParseKey(text)
	} else if errors.Is(err, fs.ErrNotExist) {
		key, err = seal.LoadKey(path)
	}
	if err != nil {
		return "", err
	}
	c.note("keep a copy of %s outside the cluster; the cluster state cannot be restored without it", path)
	return key.Public(), nil
}

// chooseStateKey returns the public key for a repository that was given none, or "" if it exists and keeps its own.
func (c *cli) chooseStateKey(ctx context.Context, name string) (string, error) {
	all, err := api.ListRepositories.Call(ctx, c.daemon(), struct{}{})
	if err != nil || slices.ContainsFunc(all, func(r api.Repository) bool { return r.Name == name }) {
		return "", err
	}
	if at := slices.IndexFunc(all, func(r api.Repository) bool { return r.StateRecipient != "" }); at >= 0 {
		c.note("the cluster state is saved there too, with the key of repository %s", all[at].Name)
		return all[at].StateRecipient, nil
	}
	dir, err := os.UserConfigDir()
	if dir = filepath.Join(dir, "gitopsd"); err != nil || os.MkdirAll(dir, 0o700) != nil { // as for a script without a home
		if dir, err = os.MkdirTemp("", "gitopsd-"); err != nil {
			return "", err
		}
	}
	return c.loadStateKey(filepath.Join(dir, "state-key.txt"))
}

func (c *cli) addRepository(ctx context.Context, spec api.RepositorySpec) error {
	ctx, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	prepared, err := api.PrepareRepository.Call(ctx, c.daemon(), spec)
	if err != nil {
		return err
	}
	if prepared.Created {
		c.note("created an empty repository at %s", spec.URL)
	}
	if prepared.Absent != nil && len(*prepared.Absent) > 0 {
		spec.AbsentSnapshots = state.Keys(*prepared.Absent)
		services := slices.Compact(slices.Sorted(maps.Values(*prepared.Absent)))
		c.note("warning: this replaces a repository that has snapshots; %s lacks the last one of %s. If its disk is "+
			"not mounted, mount it and run this command again", spec.URL, state.ListSome(services))
	}
	if spec.StateRecipient == "" && !spec.NoState {
		if spec.StateRecipient, err = c.chooseStateKey(ctx, spec.Name); err != nil {
			c.note("warning: backups will lack the secrets until you add the repository with --state-key-file: %v", err)
		}
	}
	err = c.operate(ctx, api.AddRepository.With(api.Operation{}, spec))
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Reason == "node.restricted" {
		return c.finishOnRestrictedWorker(ctx, spec, err)
	}
	return err
}

// finishOnRestrictedWorker succeeds if a server has already saved a local repository, which then only had to be created.
func (c *cli) finishOnRestrictedWorker(ctx context.Context, spec api.RepositorySpec, refusal error) error {
	all, err := api.ListRepositories.Call(ctx, c.daemon(), struct{}{})
	isSaved := slices.ContainsFunc(all, func(r api.Repository) bool { return r.Name == spec.Name && r.URL == spec.URL })
	if err != nil || !isSaved || !strings.HasPrefix(spec.URL, "/") {
		return refusal
	}
	return c.printResult(api.Result{Message: "repository " + spec.Name + " is ready on this restricted worker; " +
		"backups use the password and the settings that were saved on a server"})
}

func (c *cli) repositoryListCmd() *cobra.Command {
	cmd := listCmd(c, "List backup repositories", "List the backup repositories, without their credentials.",
		table{columns: []string{"NAME", "URL", "ONLY STACKS"}, wide: []string{"STATE KEY"}},
		func(client *api.Client, ctx context.Context) ([]api.Repository, error) {
			return api.ListRepositories.Call(ctx, client, struct{}{})
		},
		func(t *table, r api.Repository) {
			t.add(r.Name, text(r.Name), text(r.URL), text(strings.Join(r.Stacks, ",")), text(r.StateRecipient))
		})
	cmd.Example = "  gitopsctl volume repository ls"
	return cmd
}

func (c *cli) repositoryRemoveCmd() *cobra.Command {
	var op api.Operation
	cmd := &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a backup repository and keep its snapshots",
		Long: `Delete the settings and credentials of a repository. Its snapshots are not touched.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl volume repository rm nas",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.RemoveRepository.With(op, api.RepositoryName{Name: args[0]}))
		}),
	}
	cmd.Flags().BoolVar(&op.Force, "force", false, "remove it even if a stack uses it")
	return cmd
}
