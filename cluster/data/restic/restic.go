// Package restic runs the restic program. Everything that gitopsd knows about a snapshot is in its
// tags, so a repository stays usable with restic alone.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/program"
)

// Exit codes of restic 0.17 and later.
const (
	exitIncomplete   = 3
	exitNoRepository = 10
	exitLocked       = 11
	exitPassword     = 12
)

const (
	// queryTimeout limits the commands that transfer no file data.
	queryTimeout = 2 * time.Minute
	// interruptGrace is how long an interrupted restic gets to remove its lock.
	interruptGrace = 10 * time.Second
	// stalledGrace replaces it under a stall limit, where a stopped service matters more than a stale lock.
	stalledGrace = 2 * time.Second
	// unlockInterval divides the wait for a lock, because restic does not notice that one has become stale.
	unlockInterval = 20 * time.Second
)

// Errors that callers act on.
var (
	ErrIncomplete   = errors.New("some files could not be read")
	errNoRepository = errors.New("not found on this node; mount it, or run `gitopsctl volume repository add` there")
	errLocked       = errors.New("locked by another process; a lock that is not renewed expires after 30 minutes")
)

// Repository is a restic repository.
type Repository struct {
	api.RepositorySpec
	CacheDir string
	LockWait time.Duration // for a lock that is not stale
	// StallLimit ends a command that makes no progress for this long, plus LockWait if it finds a lock. With zero,
	// restic decides.
	StallLimit time.Duration
	// Waiting, if set, receives why a command makes no progress, and "" when it continues.
	Waiting func(cause string)
}

// Version returns the installed version, or an error if restic is missing or too old.
func Version(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "restic", "version").Output()
	var major, minor int
	if _, scanErr := fmt.Sscanf(string(out), "restic %d.%d", &major, &minor); err != nil || scanErr != nil {
		return "", errors.New("restic is not installed")
	}
	version := strings.Fields(string(out))[1]
	if major == 0 && minor < 17 {
		return "", fmt.Errorf("restic %s is too old", version)
	}
	return version, nil
}

// InstallHint is the fix for an error of [Version].
const InstallHint = "install restic 0.17 or newer in the PATH of gitopsd; on Debian, install the package restic " +
	"and run `restic self-update --output /usr/local/bin/restic`"

// CheckVersion returns an error with its fix unless a supported restic is installed. An older one writes
// snapshots, but cannot restore them with the flags used here.
func CheckVersion(ctx context.Context) error {
	if _, err := Version(ctx); err != nil {
		return fmt.Errorf("%w; %s", err, InstallHint)
	}
	return nil
}

// run runs one command. If the repository is locked, it removes stale locks and tries again.
func (r *Repository) run(ctx context.Context, stdin io.Reader, stdout io.Writer, args ...string) error {
	defer r.reportWaiting("")
	start := time.Now()
	err := r.runOnce(ctx, stdin, stdout, args, start.Add(r.StallLimit))
	for deadline := start.Add(r.LockWait); errors.Is(err, errLocked); {
		stallAt := deadline.Add(r.StallLimit) // shared, so that slow attempts do not add up
		if err = r.runOnce(ctx, nil, nil, []string{"unlock"}, stallAt); err != nil {
			break
		}
		r.reportWaiting(fmt.Sprintf("locked by another process; waiting for up to %s", r.LockWait))
		retry := args
		if wait := min(time.Until(deadline), unlockInterval); wait > 0 {
			retry = append([]string{"--retry-lock=" + wait.String()}, args...)
		}
		err = r.runOnce(ctx, stdin, stdout, retry, stallAt)
		if time.Now().After(deadline) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("repository %s: %w", r.Name, err)
	}
	return nil
}

func (r *Repository) reportWaiting(cause string) {
	if cause != "" {
		cause = fmt.Sprintf("repository %s: %.300s", r.Name, r.mask(cause))
	}
	if r.Waiting != nil {
		r.Waiting(cause)
	}
}

// runOnce runs one process. Under a stall limit, it must show progress by stallAt.
func (r *Repository) runOnce(
	ctx context.Context, stdin io.Reader, stdout io.Writer, args []string, stallAt time.Time,
) error {
	var files memoryFiles
	defer files.close()
	var options []string
	if r.CACert != "" {
		options = append(options, "--cacert="+files.add(r.CACert))
	}
	if r.SSHKey != "" {
		options = append(options, "--option=sftp.args=-F /dev/null -o BatchMode=yes -o IdentitiesOnly=yes "+
			"-o StrictHostKeyChecking=yes -o UpdateHostKeys=no -o ConnectTimeout=30 -o ServerAliveInterval=30 "+
			"-o UserKnownHostsFile="+files.add(r.KnownHosts)+" -i "+files.add(string(r.SSHKey)))
	}
	if files.err != nil {
		return fmt.Errorf("pass credentials to restic: %w", files.err)
	}
	var stderr diagnostics
	active := &activity{limit: r.StallLimit, waiting: r.reportWaiting, deadline: stallAt}
	lines := &lineWriter{handle: func(line []byte) { active.diagnostic(time.Now(), stderr.add(line)) }}
	if status, ok := stdout.(*statusWriter); ok {
		status.active = active
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cmd := exec.CommandContext(ctx, "restic", slices.Concat(options, args)...)
	out, errOut := &detachableWriter{to: cmp.Or(stdout, io.Discard)}, &detachableWriter{to: lines}
	cmd.Env, cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = r.environment(), "/", stdin, out, errOut
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, interruptGrace
	if r.StallLimit > 0 {
		cmd.WaitDelay = stalledGrace
	}
	// restic must not outlive the agent, which will start a stopped service again. The signal is
	// tied to the thread that starts the process.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: true}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := cmd.Start()
	if err == nil {
		program.Unprotect(cmd.Process.Pid)
		var watcher sync.WaitGroup
		watching, stop := context.WithCancel(ctx)
		watcher.Go(func() { active.watch(watching, cmd.Process.Pid, cancel) })
		err = waitOrAbandon(ctx, cmd)
		stop()
		watcher.Wait()
		out.detach()
		errOut.detach()
	}
	if err != nil {
		if stderr.add(lines.rest); errors.Is(err, errAbandoned) {
			stderr = append(stderr, err.Error())
		}
		return explain(ctx, args[0], err, r.mask(strings.Join(stderr, "; ")))
	}
	return nil
}

func (r *Repository) environment() []string {
	env := []string{
		"RESTIC_REPOSITORY=" + r.URL,
		"RESTIC_PASSWORD=" + string(r.Password),
		"RESTIC_CACHE_DIR=" + r.CacheDir,
		"RESTIC_PROGRESS_FPS=1",
		"AWS_ACCESS_KEY_ID=" + r.AccessKeyID,
		"AWS_SECRET_ACCESS_KEY=" + string(r.SecretKey),
		"AWS_DEFAULT_REGION=" + r.Region,
	}
	for name := range strings.FieldsSeq("PATH TMPDIR HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy no_proxy") {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

func (r *Repository) mask(text string) string {
	for _, secret := range []api.Word{r.Password, r.SecretKey} {
		if secret != "" {
			text = strings.ReplaceAll(text, string(secret), "***")
		}
	}
	return text
}

var openFailure = regexp.MustCompile(`<config/|unable to open (config file|repository)`)

// IsUnreachable reports whether restic has failed because it could not open its repository.
func IsUnreachable(err error) bool {
	return errors.Is(err, errNoRepository) || err != nil && openFailure.MatchString(err.Error())
}

func explain(ctx context.Context, command string, err error, output string) error {
	code := -1
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		code = exit.ExitCode()
	}
	switch {
	case errors.Is(context.Cause(ctx), errStalled):
		return fmt.Errorf("%w: %s", context.Cause(ctx), output)
	case ctx.Err() != nil:
		return fmt.Errorf("restic did not finish: %w: %s", ctx.Err(), output)
	case code == exitPassword:
		return errors.New("wrong password; add the repository again with the right one and its other flags")
	case code == exitNoRepository:
		return errNoRepository
	case code == exitLocked:
		return fmt.Errorf("%w: %s", errLocked, output)
	case code == exitIncomplete && command == "backup": // forget has this code if it may not delete
		return fmt.Errorf("%w: %s", ErrIncomplete, output)
	}
	if err := CheckVersion(ctx); err != nil {
		return err
	}
	if match := unreadableSnapshot.FindStringSubmatch(output); match != nil {
		return fmt.Errorf("restic failed to load snapshot %s; %s", match[1], adviseOnSnapshotFile(match[1]))
	}
	return fmt.Errorf("restic failed (%w): %s", err, output)
}

// memoryFiles passes credentials by path without writing them to a disk.
type memoryFiles struct {
	open []*os.File
	err  error
}

func (m *memoryFiles) add(content string) string {
	fd, err := unix.MemfdCreate("restic", unix.MFD_CLOEXEC)
	if err == nil {
		f := os.NewFile(uintptr(fd), "restic")
		m.open = append(m.open, f)
		_, err = f.WriteString(content + "\n")
		if err == nil {
			err = f.Chmod(0o600)
		}
	}
	m.err = errors.Join(m.err, err)
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd) // ssh closes inherited descriptors
}

func (m *memoryFiles) close() {
	for _, f := range m.open {
		_ = f.Close() // nothing is stored
	}
}

// maxLine limits a line of output. The list of snapshots is one line.
const maxLine = 64 << 20

// lineWriter calls handle for each complete line.
type lineWriter struct {
	handle func([]byte)
	rest   []byte //inplace:ok a private buffer
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		if w.rest = append(w.rest, line...); len(w.rest) > maxLine {
			return 0, fmt.Errorf("restic printed a line of more than %d bytes", maxLine)
		}
		if line[len(line)-1] == '\n' {
			w.handle(w.rest)
			w.rest = w.rest[:0]
		}
	}
	return len(p), nil
}
