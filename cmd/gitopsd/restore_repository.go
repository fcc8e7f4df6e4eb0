package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const fetchStateTimeout = time.Hour

// stateRepository holds the flags with which restore reads a backup repository instead of a file.
type stateRepository struct {
	spec     api.RepositorySpec
	snapshot string
	files    []credentialFile
	key      []byte // the state key, if the repository keeps it
}

type credentialFile struct {
	flag, content string
	into          *string
}

func (r *stateRepository) addFlags(cmd *cobra.Command) {
	r.files = []credentialFile{
		{"password-file", "repository password", (*string)(&r.spec.Password)},
		{"secret-key-file", "S3 secret key", (*string)(&r.spec.SecretKey)},
		{"ca-file", "CA certificate of the S3 server", &r.spec.CACert},
		{"ssh-key-file", "private SSH key", (*string)(&r.spec.SSHKey)},
		{"known-hosts-file", "SSH host keys", &r.spec.KnownHosts},
	}
	for _, f := range r.files {
		cmd.Flags().String(f.flag, "", "read the "+f.content+" from this `file`")
	}
	cmd.Flags().StringVar(&r.spec.AccessKeyID, "access-key-id", "", "S3 access key `ID`")
	cmd.Flags().StringVar(&r.spec.Region, "region", "", "S3 `region`")
	cmd.Flags().StringVar(&r.snapshot, "snapshot", "", "`ID` of the repository's snapshot (default: the newest)")
}

// open returns the backup at a location, which is a repository if there is a password and otherwise a file.
func (r *stateRepository) open(cmd *cobra.Command, location string) (*os.File, error) {
	if !cmd.Flag("password-file").Changed {
		if info, err := os.Stat(location); r.snapshot != "" || err == nil && info.IsDir() {
			return nil, errors.New("a backup repository needs --password-file")
		}
		return os.Open(location)
	}
	for _, f := range r.files {
		if err := f.read(cmd.Flag(f.flag).Value.String()); err != nil {
			return nil, fmt.Errorf("--%s: %w", f.flag, err)
		}
	}
	r.spec.Name = "backup"
	r.spec.URL = location
	spool, err := os.CreateTemp("", "gitopsd-state-")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), fetchStateTimeout)
	defer cancel()
	err = os.Remove(spool.Name())
	if err == nil {
		r.key, err = volumeops.FetchClusterState(ctx, r.spec, r.snapshot, spool)
	}
	if err == nil {
		_, err = spool.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, spool.Close())
	}
	return spool, nil
}

func (c credentialFile) read(path string) error {
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, manifest.MaxSecret+1))
	if len(data) > manifest.MaxSecret {
		return fmt.Errorf("%s has more than %d bytes; pass the file with the %s", path, manifest.MaxSecret, c.content)
	}
	*c.into = strings.TrimSpace(string(data))
	return err
}
