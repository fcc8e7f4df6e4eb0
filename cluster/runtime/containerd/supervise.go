package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Supervisor runs a private containerd on machines that have none. It has its own root, state and socket below one
// directory.
//
// The containerd runs in its own session, so it and its containers outlive this process. The next Supervisor for the
// same directory adopts it through its PID file and socket. The service manager must therefore not kill the agent's
// whole cgroup (systemd: KillMode=process).
type Supervisor struct {
	// Dir is an absolute directory for images, snapshots and records.
	Dir string
	// RunDir is an absolute directory for the socket, the pid file and the state that a reboot ends; default Dir/run.
	RunDir string
	// Binary is containerd's name or path; default "containerd". Its shim and runc must be on the PATH.
	Binary string
	// Snapshotter enables a snapshotter plugin that is off by default, such as btrfs or zfs.
	Snapshotter string
	Logger      *slog.Logger // default: nothing is logged
}

// Address is the socket of the containerd, for Options.
func (s *Supervisor) Address() string { return filepath.Join(s.runDir(), "containerd.sock") }

func (s *Supervisor) runDir() string { return firstOf(s.RunDir, filepath.Join(s.Dir, "run")) }

func (s *Supervisor) pidFile() string { return filepath.Join(s.runDir(), "containerd.pid") }

// LogFile is where the containerd writes its own log.
func (s *Supervisor) LogFile() string { return filepath.Join(s.Dir, "containerd.log") }

const (
	restartMin = 500 * time.Millisecond
	restartMax = 30 * time.Second
	// steadyAfter is how long containerd must run before the restart backoff is reset.
	steadyAfter = time.Minute
	pollEvery   = 50 * time.Millisecond
	maxOwnLog   = 10 << 20
	maxSocket   = 107 // bytes of a socket's path, the kernel's bound
)

// Run adopts the running containerd or starts one, and restarts it with backoff whenever it exits. It returns nil when
// ctx ends, and leaves containerd running. It fails at once if containerd can never be started.
func (s *Supervisor) Run(ctx context.Context) error {
	logger := s.Logger
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	if err := s.prepare(); err != nil {
		return err
	}
	pause := restartMin
	for {
		began := time.Now()
		ended, err := s.attachOrStart()
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("start containerd: %w: install containerd, or run it as a service", err)
		}
		if err == nil {
			if s.limitLogUntil(ctx, ended, logger); ctx.Err() != nil {
				return nil
			}
			err = errors.New("process exited")
		}
		if time.Since(began) > steadyAfter {
			pause = restartMin
		}
		logger.Error("containerd is not running; restarting it", "error", err, "after", pause, "log", s.LogFile())
		timer := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-timer.C:
		}
		pause = min(2*pause, restartMax)
	}
}

// Ready waits until containerd accepts connections.
func (s *Supervisor) Ready(ctx context.Context) error {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		conn, err := net.Dial("unix", s.Address())
		if err == nil {
			return conn.Close()
		}
		select {
		case <-ctx.Done():
			return withKind(runtime.ErrUnavailable, "wait for containerd at %s: %v: see %s", s.Address(), err, s.LogFile())
		case <-tick.C:
		}
	}
}

// Stop stops containerd. A running Run restarts it. Containers keep running, unsupervised.
func (s *Supervisor) Stop(ctx context.Context) error {
	pid, err := s.running()
	if pid == 0 || err != nil {
		return err
	}
	ended, err := watchProcess(pid)
	if err != nil {
		return nil // gone already
	}
	if err := unix.Kill(pid, unix.SIGTERM); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("stop containerd: %w", err)
	}
	select {
	case <-ended:
	case <-ctx.Done():
		if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("kill containerd: %w", err)
		}
		<-ended
	}
	for _, f := range []string{s.pidFile(), s.Address(), s.Address() + ".ttrpc"} {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// prepare writes the configuration in version 2 of the format, which containerd 1.6 and later read.
func (s *Supervisor) prepare() error {
	if !filepath.IsAbs(s.Dir) || !filepath.IsAbs(s.runDir()) {
		return fmt.Errorf("start containerd: directory %s must be absolute", s.Dir)
	}
	if len(s.Address()+".ttrpc") > maxSocket {
		return fmt.Errorf("start containerd: %s is too long for a socket: set a shorter directory", s.Address())
	}
	for _, dir := range []string{s.Dir, s.runDir()} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return fmt.Errorf("start containerd: %w", err)
		}
	}
	q := strconv.Quote
	var unused []string
	for _, name := range []string{"aufs", "btrfs", "devmapper", "zfs"} {
		if name != s.Snapshotter {
			unused = append(unused, q("io.containerd.snapshotter.v1."+name))
		}
	}
	config := strings.Join([]string{
		"version = 2",
		"root = " + q(filepath.Join(s.Dir, "root")),
		"state = " + q(filepath.Join(s.runDir(), "state")),
		"oom_score = -999",
		// Disable Kubernetes plugins, snapshotters that need their own setup, and plugins that use other directories.
		`disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime",`,
		`  "io.containerd.nri.v1.nri", "io.containerd.internal.v1.opt", "io.containerd.internal.v1.tracing", "io.containerd.tracing.processor.v1.otlp",`,
		"  " + strings.Join(unused, ", ") + "]",
		"[grpc]", "  address = " + q(s.Address()),
		"[debug]", `  level = "warn"`,
		// On a busy machine a shim may exceed containerd's default timeout of 5 s. It would then be treated as dead, or
		// left partly removed.
		"[timeouts]", `  "io.containerd.timeout.shim.load" = "60s"`, `  "io.containerd.timeout.shim.cleanup" = "60s"`,
		"",
	}, "\n")
	if was, err := os.ReadFile(s.configFile()); err == nil && string(was) == config {
		return nil // on a full disk, a rewrite could truncate the file and then fail
	}
	if err := os.WriteFile(s.configFile(), []byte(config), 0o600); err != nil {
		return fmt.Errorf("write containerd's configuration: %w", err)
	}
	return nil
}

func (s *Supervisor) configFile() string { return filepath.Join(s.Dir, "containerd.toml") }

// running returns the PID of this directory's containerd, or 0 if it is not running or the PID has been reused.
func (s *Supervisor) running() (int, error) {
	raw, err := os.ReadFile(s.pidFile())
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read containerd's pid: %w", err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(raw)))
	if err != nil || pid <= 1 {
		return 0, nil
	}
	args, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
	if err != nil || !strings.Contains(string(args), s.configFile()) {
		return 0, nil
	}
	return pid, nil
}

// attachOrStart returns a channel that closes when the containerd ends.
func (s *Supervisor) attachOrStart() (<-chan struct{}, error) {
	pid, err := s.running()
	if err != nil {
		return nil, err
	}
	if pid != 0 {
		if ended, err := watchProcess(pid); err == nil {
			return ended, nil
		}
	}
	return s.start()
}

// limitLogUntil limits the log every minute, until containerd exits or ctx ends.
func (s *Supervisor) limitLogUntil(ctx context.Context, ended <-chan struct{}, logger *slog.Logger) {
	ctx, cancel := context.WithCancel(ctx)
	var limiting sync.WaitGroup
	limiting.Go(func() {
		periodic.Work{Name: "containerd-log", Interval: periodic.Sweep}.Do(ctx, func(*state.View) {
			if err := s.limitLog(); err != nil {
				logger.Warn("failed to truncate containerd's log", "error", err)
			}
		})
	})
	select {
	case <-ctx.Done():
	case <-ended:
	}
	cancel()
	limiting.Wait()
}

// limitLog empties a log that is too large. containerd appends, so it continues at the new end.
func (s *Supervisor) limitLog() error {
	if info, err := os.Stat(s.LogFile()); err == nil && info.Size() > maxOwnLog {
		return os.Truncate(s.LogFile(), 0)
	}
	return nil
}

func (s *Supervisor) start() (<-chan struct{}, error) {
	if err := s.limitLog(); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(s.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command(firstOf(s.Binary, "containerd"), "--config", s.configFile())
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	// Shims and runc inherit this. Their processes are short-lived and have many threads, and one malloc arena per
	// thread cost 5% of container start time.
	cmd.Env = append(os.Environ(), "MALLOC_ARENA_MAX=1")
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	if err := os.WriteFile(s.pidFile(), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		return nil, err
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // its log has the cause
		close(ended)
	}()
	return ended, nil
}

// watchProcess returns a channel that is closed when a process exits. The process need not be a child.
func watchProcess(pid int) (<-chan struct{}, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, err
	}
	ended := make(chan struct{})
	go func() {
		defer unix.Close(fd)
		defer close(ended)
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1)
			if n > 0 || err != nil && !errors.Is(err, unix.EINTR) {
				return
			}
		}
	}()
	return ended, nil
}
