package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

// probeTime is how long a containerd has to answer before it counts as not there.
const probeTime = 2 * time.Second

// runtimeOptions configures the connection to the containerd at address.
func (o *options) runtimeOptions(address string, log *slog.Logger) containerd.Options {
	initProgram, _ := supervisor.InitProgram(o.keeper) // run and check report the error
	return containerd.Options{
		Address:         address,
		Namespace:       o.namespace(),
		Snapshotter:     o.snapshotter,
		StateDir:        o.stateDir(),
		KeeperPath:      initProgram,
		CredentialFiles: credentialFiles(o.dataDir),
		PlainHTTP:       o.plainHTTP,
		CDIDirs:         o.fetch.cdiDirs,
		Registries:      o.fetch.registries,
		Logger:          log,
	}
}

// ownContainerd describes the private containerd that is started when the system has none.
func (o *options) ownContainerd(log *slog.Logger) *containerd.Supervisor {
	return &containerd.Supervisor{
		Dir:         filepath.Join(o.dataDir, "containerd"),
		RunDir:      filepath.Join(o.runDir, "containerd"),
		Snapshotter: o.snapshotter,
		Logger:      log,
	}
}

// connect opens the containerd that has this node's containers or images. A new node takes the one that answers, or
// else starts its own.
func (o *options) connect(ctx context.Context, g *errgroup.Group, log *slog.Logger) (*containerd.Runtime, error) {
	address, sup := o.containerd, o.ownContainerd(log)
	switch home := cmp.Or(containerd.HomeOf(o.namespace()), o.recordedHome()); {
	case home == sup.Address(), home == "" && !answers(o.containerd):
		log.Info("using a private containerd", "asked", o.containerd, "address", sup.Address())
		if err := supervise(ctx, g, sup); err != nil {
			return nil, err
		}
		address = sup.Address()
	case !answers(o.containerd): // another one would lack the images, and run all tasks again on the same volumes
		log.Warn("waiting for the containerd that has this node's containers and images; "+homeFix, "address", address)
		if err := o.awaitContainerd(ctx); err != nil {
			return nil, err
		}
	}
	if err := o.recordHome(address); err != nil { // the agent must start on a full disk too
		log.Warn("the node may choose another containerd after a reboot", "err", err)
	}
	return containerd.Open(ctx, o.runtimeOptions(address, log))
}

// supervise has a containerd of our own run until ctx ends, and waits until it answers.
func supervise(ctx context.Context, g *errgroup.Group, sup *containerd.Supervisor) error {
	failed := make(chan error, 1)
	g.Go(func() error {
		err := sup.Run(ctx)
		failed <- err
		return err
	})
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := sup.Ready(ready); err != nil {
		select {
		case err := <-failed:
			return fmt.Errorf("start containerd: %w; install it: apt-get install containerd runc", err)
		default:
			return fmt.Errorf("start containerd: %w; its log is %s", err, sup.LogFile())
		}
	}
	return nil
}

func (o *options) awaitContainerd(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for !answers(o.containerd) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for the containerd at %s: %w", o.containerd, ctx.Err())
		}
	}
	return nil
}

// answers says whether something listens on a unix socket.
func answers(socket string) bool {
	c, err := net.DialTimeout("unix", socket, probeTime)
	if err != nil {
		return false
	}
	return c.Close() == nil
}

func credentialFiles(dataDir string) []string {
	files := []string{filepath.Join(dataDir, "registry.json")}
	if dir := os.Getenv("DOCKER_CONFIG"); dir != "" {
		files = append(files, filepath.Join(dir, "config.json"))
	}
	return append(files, "/root/.docker/config.json")
}

// importImages loads archives into the agent's namespace of containerd. The file - is in.
func importImages(ctx context.Context, o *options, files []string, in io.Reader, out io.Writer) error {
	opts := o.runtimeOptions(o.containerdAddress(), nil)
	opts.Guest = true
	rt, err := containerd.Open(ctx, opts)
	if err != nil {
		return err
	}
	defer rt.Close()
	for _, path := range files {
		archive := io.NopCloser(in)
		if path != "-" {
			if archive, err = os.Open(path); err != nil {
				return err
			}
		}
		reader, done := withImportProgress(archive, path)
		refs, err := rt.Import(ctx, reader)
		done()
		archive.Close()
		if err != nil {
			return fmt.Errorf("import %s: %w", path, err)
		}
		for _, r := range refs {
			fmt.Fprintln(out, r)
		}
	}
	return nil
}

// containerdAddress is the containerd in use: the one of the flag, or our own.
func (o *options) containerdAddress() string {
	sup := o.ownContainerd(nil)
	home := cmp.Or(containerd.HomeOf(o.namespace()), o.recordedHome())
	if home == sup.Address() || (home == "" && answers(sup.Address()) && !answers(o.containerd)) {
		return sup.Address()
	}
	return o.containerd
}
