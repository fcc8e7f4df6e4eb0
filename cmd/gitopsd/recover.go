package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
)

func recoverCmd(o *options) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a cluster from this server after a permanent loss of quorum",
		Long: `Make this server the only voter, after a majority of the servers has been lost permanently.

Stop gitopsd on all remaining servers. Run this command on the one with the newest Raft log, and
start that one first. Containers keep running. Changes that only the lost servers had are lost.

The lost servers are listed as held, and their tasks are not replaced until you confirm that they
are gone. A server that returns discards its own log and follows this one. Make sure that no
majority of the lost servers is still running elsewhere: it would form a second cluster.

The previous log is saved in DATA-DIR/log.before-recover-TIME.`,
		Example: "  sudo systemctl stop gitopsd\n  sudo gitopsd recover\n  sudo systemctl start gitopsd",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.complete(); err != nil {
				return err
			}
			in := bufio.NewReader(cmd.InOrStdin())
			confirm := func(cluster string) error { return confirmed(in, cmd.ErrOrStderr(), cluster) }
			if yes {
				confirm = func(string) error { return nil }
			} else if f, ok := cmd.InOrStdin().(*os.File); !ok || !term.IsTerminal(int(f.Fd())) {
				confirm = func(string) error {
					return errors.New("nothing was changed: confirmation requires a terminal; pass --yes to skip it")
				}
			}
			return recoverCluster(cmd.Context(), o, cmd.OutOrStdout(), confirm)
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation")
	return cmd
}

// confirmed asks for the name of the cluster.
func confirmed(in *bufio.Reader, out io.Writer, cluster string) error {
	fmt.Fprintf(out, "Type the cluster ID (%s) to continue: ", cluster)
	line, err := in.ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != cluster {
		return errors.New("nothing was changed: the cluster ID does not match")
	}
	return nil
}

// recoverCluster says what it is about to do, asks, and does it.
func recoverCluster(_ context.Context, o *options, out io.Writer, confirm func(cluster string) error) (err error) {
	o.logLevel = "error"
	log, err := o.logger()
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(o.dataDir, "log")); err != nil {
		return fmt.Errorf("recover: no Raft log in %s (%w); check --data-dir and --instance", o.dataDir, err)
	}
	unlock, err := lock(filepath.Join(o.dataDir, "lock"))
	if err != nil {
		return err
	}
	defer unlock()
	id, err := o.knownID()
	if err != nil {
		return err
	}
	dir := filepath.Join(o.dataDir, "log")
	survivor, err := store.OpenSurvivor(store.Options{Dir: dir, ID: id, Logger: log})
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	defer survivor.Close()
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(o.dataDir, "blobs")})
	if err != nil {
		return err
	}
	defer blobs.Close()
	s, err := recovery.NewSurvey(survivor, id, blobs)
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	tellSurvey(out, s)
	if err := confirm(s.Cluster); err != nil {
		return err
	}
	now := time.Now()
	aside := store.AsideName(dir, now)
	if err := recovery.Recover(survivor, id, aside, now); err != nil {
		return err
	}
	fmt.Fprintf(out, `
%[1]s is now the only voter. Start gitopsd as usual, then:
  - Replace the tasks of each lost server: gitopsctl node confirm-gone NAME
  - Remove it from the cluster: gitopsctl node rm NAME
  - Add servers until there are three: gitopsctl token create --role server
  - Once the cluster works, delete the previous log: %[2]s
`, s.Node, aside)
	return nil
}

func tellSurvey(out io.Writer, s recovery.Survey) {
	none := func(list []string) string {
		if len(list) == 0 {
			return "none"
		}
		return strings.Join(list, ", ")
	}
	fmt.Fprintf(out, "Cluster %s will continue with %s as its only server.\n", s.Cluster, s.Node)
	fmt.Fprintf(out, "  Servers that will be marked as gone: %s\n", none(s.Lost))
	fmt.Fprintf(out, "  Workers that will rejoin when reachable: %s\n", none(s.Workers))
	fmt.Fprintf(out, "  The newest log entry is from %s. Later changes on other servers will be lost.\n",
		s.At.UTC().Format(time.RFC3339))
	if s.Uncertain > 0 {
		noun := "entries"
		if s.Uncertain == 1 {
			noun = "entry"
		}
		fmt.Fprintf(out, "  %d possibly uncommitted log %s will be committed.\n", s.Uncertain, noun)
	}
	tellMissing(out, s.Missing)
	fmt.Fprintln(out, "Stop the other servers first: a running majority of them would form a second cluster.")
}

// tellMissing names the files of repositories that are not there, and where they can come from.
func tellMissing(out io.Writer, missing []recovery.MissingFile) {
	if len(missing) == 0 {
		fmt.Fprintln(out, "  All repository files are present.")
		return
	}
	fmt.Fprintf(out, "  Missing repository files: %d. Those of the newest revision are fetched from Git; "+
		"a rollback that needs the others will wait.\n", len(missing))
	for _, m := range missing {
		fmt.Fprintf(out, "    %s\n", m)
	}
}

// knownID is the id of the node whose directory this is.
func (o *options) knownID() (string, error) {
	id, err := trust.LoadIdentity(filepath.Join(o.dataDir, "identity.pem"))
	if err == nil {
		return id.Peer().Node, nil
	}
	if !errors.Is(err, trust.ErrNoIdentity) {
		return "", err
	}
	b, err := os.ReadFile(filepath.Join(o.dataDir, "node-id"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("no node ID in %s; check --data-dir and --instance", o.dataDir)
	}
	if err != nil {
		return "", fmt.Errorf("read the node ID: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}
