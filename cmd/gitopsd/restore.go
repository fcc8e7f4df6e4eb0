package main

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
)

// maxRestoredFile is the highest --max-file-size that the cluster of a backup can have used.
const maxRestoredFile = 1 << 40

const restorePause = `Scheduling is paused until the newest state has been read from the surviving nodes, or Git matches
the backup. Running tasks are adopted. If neither is possible, gitopsctl status shows why, and
gitopsctl approve --restore resumes; jobs that ran after the backup may then run again.`

var errNoIdentity = errors.New("--identity is required: pass the age-keygen file with the backup's private key")

func restoreCmd(o *options) *cobra.Command {
	var keyFile string
	var same bool
	var repository stateRepository
	cmd := &cobra.Command{
		Use:   "restore FILE --identity KEYFILE",
		Short: "Restore a cluster on this machine from a backup",
		Long: `Restore sources, stacks, approvals, history and secrets from a file written by gitopsctl backup.
With --password-file, FILE is the URL of a backup repository that has the cluster state. A repository
that keeps its own state key needs no --identity.

By default this creates a new cluster with its own ID and keys, which cannot interfere with the old
one. The old nodes are not members, and access tokens and contexts must be created again.

Use --same-cluster if all servers are lost but other nodes survive. They reconnect automatically.
` + restorePause + `

The data directory must be empty, or have left its cluster by the steps that teardown prints.
A backup contains no volume data: a task whose volume was on a lost machine waits until you run
gitopsctl volume restore --all --node-lost.`,
		Example: "  sudo gitopsd restore cluster.backup --identity backup-key.txt",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.complete(); err != nil {
				return err
			}
			if keyFile == "" && !cmd.Flag("password-file").Changed {
				return errNoIdentity
			}
			open := func() (*os.File, []byte, error) {
				f, err := repository.open(cmd, args[0])
				return f, repository.key, err
			}
			return restore(o, open, keyFile, same, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&keyFile, "identity", "", "file with the age private key that decrypts the backup")
	cmd.Flags().BoolVar(&same, "same-cluster", false, "keep the cluster's identity; only if all its servers are lost")
	repository.addFlags(cmd)
	return cmd
}

// readIdentity returns the key in a file, or nil without a file.
func readIdentity(keyFile string) (*seal.Key, error) {
	if keyFile == "" {
		return nil, nil //nolint:nilnil // the repository may have the key
	}
	text, err := os.ReadFile(keyFile)
	if err != nil {
		return nil, fmt.Errorf("--identity: %w", err)
	}
	defer clear(text)
	key, err := seal.ParseKey(text)
	if err != nil {
		return nil, fmt.Errorf("--identity %s: %w", keyFile, err)
	}
	return key, nil
}

// restore fills the data directory. What is not whole goes again.
func restore(o *options, open func() (backup *os.File, key []byte, err error), keyFile string, same bool, out io.Writer) (err error) {
	o.logLevel = "error"
	log, err := o.logger()
	if err != nil {
		return err
	}
	person, err := readIdentity(keyFile)
	if err != nil {
		return err
	}
	f, storedKey, err := open()
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	defer f.Close()
	if person == nil {
		if person, err = seal.ParseKey(storedKey); err != nil {
			return errNoIdentity
		}
	}
	if err := os.MkdirAll(o.dataDir, 0o711); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	if err := empty(o.dataDir); err != nil {
		return err
	}
	unlock, err := lock(filepath.Join(o.dataDir, "lock"))
	if err != nil {
		return err
	}
	defer unlock()
	made, err := os.MkdirTemp(o.dataDir, ".restore-")
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	defer func() {
		err = errors.Join(err, os.RemoveAll(made))
		if err != nil { // so that it is empty for another try
			_ = os.Remove(filepath.Join(o.dataDir, "lock"))
		}
	}()
	to := recovery.Restoring{Person: person, Now: time.Now()}
	if to.Key, err = seal.LoadKey(filepath.Join(made, "node.key")); err != nil {
		return err
	}
	id, err := identity(filepath.Join(made, "node-id"), "n-")
	if err != nil {
		return err
	}
	to.Log = store.Options{Dir: filepath.Join(made, "log"), ID: id, Logger: log}
	if !same {
		raw := make([]byte, 8)
		_, _ = rand.Read(raw) // never fails
		to.Cluster = "c-" + hex.EncodeToString(raw)
	}
	if to.Blobs, err = blob.Open(blob.Options{Dir: filepath.Join(made, "blobs"), MaxSize: maxRestoredFile}); err != nil {
		return err
	}
	said, err := recovery.Restore(f, to)
	if err = errors.Join(err, to.Blobs.Close()); err != nil {
		return err
	}
	for _, part := range []string{"blobs", "log", "node.key", "node-id"} { // the id last: without one, gitopsd run would take the log for another node's
		if err := os.Rename(filepath.Join(made, part), filepath.Join(o.dataDir, part)); err != nil {
			return fmt.Errorf("restore: %w: empty %s and try again", err, o.dataDir)
		}
	}
	o.tellRestored(out, said, same)
	return nil
}

// empty says why a directory can't be restored into. What a file system has of itself does not count, nor does
// what a machine keeps when it leaves a cluster.
func empty(dir string) error {
	list, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	hasLeft := slices.ContainsFunc(list, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), formerPrefix) })
	list = slices.DeleteFunc(list, func(e os.DirEntry) bool {
		return e.Name() == "lost+found" || hasLeft && !slices.Contains(membershipFiles, e.Name())
	})
	if len(list) > 0 {
		return fmt.Errorf("restore: %s is not empty (it contains %s); use another --data-dir, or %s",
			dir, list[0].Name(), leaveAdvice)
	}
	return nil
}

func (o *options) tellRestored(out io.Writer, s recovery.Restored, same bool) {
	fmt.Fprintf(out, "Restored the backup taken by %s of cluster %s at %s: %d stacks, %d sources, %d secrets.\n",
		s.Backup.Node, s.Backup.Cluster, s.Backup.Made.UTC().Format(time.RFC3339), s.Stacks, s.Sources, s.Secrets)
	nodes := strings.Join(s.Nodes, ", ")
	if same {
		fmt.Fprintf(out, "  This machine is the only server of cluster %s. Nodes marked as gone until they reconnect: %s\n",
			s.Cluster, nodes)
		fmt.Fprintln(out, "  To replace the tasks of a node that is lost: gitopsctl node confirm-gone NAME")
		fmt.Fprintln(out, "  "+strings.ReplaceAll(restorePause, "\n", "\n  "))
	} else {
		fmt.Fprintf(out, "  This is a new cluster, %s. These former nodes are not members: %s\n", s.Cluster, nodes)
		fmt.Fprintln(out, "  Join tokens and access tokens were not restored; create new ones.")
		fmt.Fprintln(out, "  Jobs that ran after the backup will run again.")
	}
	hasOthers := len(s.Nodes) > 1
	if hasOthers && !same {
		fmt.Fprintf(out, "WARNING: if one of those machines is intact, do not start the agent: it would stay outside, with\n"+
			"  data that is newer than any backup. Make sure that no former server runs, run this in a root shell,\n"+
			"    %s\n  and repeat the restore with --same-cluster. Continue only if all of them are lost.\n", o.leaveCommand())
	}
	if s.Data > 0 && hasOthers && same {
		fmt.Fprintln(out, "  Intact machines keep their volumes. Wait until gitopsctl node ls shows each of them as alive.\n"+
			"  Then confirm the lost ones, and restore their volumes: gitopsctl volume restore --all --node-lost")
	} else if s.Data > 0 {
		fmt.Fprintf(out, "  Volumes whose data is not in the backup: %d. Their tasks wait.\n"+
			"  To restore them once the agent runs: gitopsctl volume restore --all --node-lost\n"+
			"  To start one empty instead: gitopsctl volume forget\n", s.Data)
	}
	tellMissing(out, s.Missing)
	fmt.Fprintln(out, "Start the agent with gitopsd run or gitopsd install; --source is not needed.")
}
