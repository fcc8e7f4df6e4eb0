package builder

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	stopGrace    = 5 * time.Second // from SIGTERM to SIGKILL
	pruneTimeout = time.Minute
	cacheLimitMB = "4096" // for each stack
)

// sandbox is the network of a build. The zero value is the host's.
type sandbox struct {
	namespace string
	resolver  netip.Addr
}

// buildRanges are tried for a free /30. Its addresses never leave the node.
var buildRanges = [][3]byte{{169, 254, 200}, {198, 19, 255}}

// createSandbox creates a network that is isolated like a stack's. Its name is unique, because the
// worker removes those that an earlier agent left.
func (j *job) createSandbox(ctx context.Context) (box sandbox, remove func(), err error) {
	id, nets := "_build-"+rand.Text()[:8], j.cfg.Network
	remove = func() {
		ctx := context.WithoutCancel(ctx)
		detachErr := nets.Detach(ctx, id)
		removeErr := nets.RemoveNetwork(ctx, id)
		if err := errors.Join(detachErr, removeErr); err != nil {
			j.Logger.Warn("failed to remove the network of a build", "err", err)
		}
	}
	const perRange = 8
	for i := range perRange * len(buildRanges) {
		r := buildRanges[i/perRange]
		first := netip.AddrFrom4([4]byte{r[0], r[1], r[2], byte(i % perRange * 4)})
		box.resolver = first.Next()
		err = nets.EnsureNetwork(ctx,
			network.Network{ID: id, Subnet: netip.PrefixFrom(first, 30), Gateway: box.resolver})
		if err == nil {
			box.namespace, err = nets.Attach(ctx, network.Endpoint{
				Task: id, Interfaces: []network.Interface{{Name: "eth0", Network: id, Address: box.resolver.Next()}},
			})
			break
		}
	}
	return box, remove, err
}

// enter runs f on a thread that is in the sandbox.
func (s sandbox) enter(f func() error) error {
	const own = "/proc/thread-self/ns/net"
	runtime.LockOSThread()
	host, err := os.Open(own)
	if err != nil {
		return err
	}
	defer host.Close()
	target, err := os.Open(cmp.Or(s.namespace, own))
	if err != nil {
		return err
	}
	defer target.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the build's network: %w", err)
	}
	defer func() {
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil { // or else the thread ends with its goroutine
			runtime.UnlockOSThread()
		}
	}()
	return f()
}

func (j *job) socket() string { return filepath.Join(j.cfg.socketDir(), "buildkitd.sock") }

// withDaemon calls use while buildkitd runs. No process of the build is left when it returns.
func (j *job) withDaemon(
	ctx context.Context, b *manifest.Build, images *mirror, use func(context.Context, sandbox) error,
) error {
	var box sandbox
	if b.Network != "host" {
		created, remove, err := j.createSandbox(ctx)
		defer remove()
		if err != nil {
			return err
		}
		box = created
	}
	daemonCtx, stop := context.WithCancel(context.WithoutCancel(ctx)) // it outlives buildctl, to clean up after it
	useCtx, abort := context.WithCancelCause(ctx)
	images.abort = abort
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		abort(box.enter(func() error { return j.runDaemon(daemonCtx, box, images) }))
	}()
	defer func() { stop(); <-exited }()
	err := pollUntil(useCtx, func() bool {
		conn, err := new(net.Dialer).DialContext(useCtx, "unix", j.socket())
		return err == nil && conn.Close() == nil
	})
	if err == nil {
		err = use(useCtx, box)
		pruneCtx, cancel := context.WithTimeout(useCtx, pruneTimeout)
		defer cancel()
		_ = j.client(pruneCtx, "prune", "--keep-storage="+cacheLimitMB).Run() // the next build tries again
	}
	if err != nil {
		return cmp.Or(context.Cause(useCtx), err)
	}
	return nil
}

// runDaemon serves the mirror and runs buildkitd, both in the calling thread's network. buildkitd is
// the first process of a PID namespace, so all steps end with it, and it ends with the agent.
func (j *job) runDaemon(ctx context.Context, box sandbox, images *mirror) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{Handler: images, ReadHeaderTimeout: time.Minute}
	defer server.Close()
	go func() { _ = server.Serve(listener) }()
	config := filepath.Join(j.cfg.workDir(), "buildkitd.toml")
	if err := os.WriteFile(config, []byte(j.daemonConfig(box)+images.config(listener.Addr())), 0o600); err != nil {
		return err
	}
	cmd := j.command(ctx, "unshare", "--mount-proc", "--propagation=slave", "buildkitd", "--config="+config)
	output := &buildLog{out: io.Discard, mask: j.mask}
	cmd.Stderr, cmd.SysProcAttr.Cloneflags = output, unix.CLONE_NEWPID
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start buildkitd: %w", err)
	}
	// When memory runs out, the kernel should kill the build rather than a service.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("500"), 0o600)
	_ = cmd.Wait() // ProcessState has the result
	return fmt.Errorf("buildkitd stopped (%s): %s", cmd.ProcessState, output.last)
}

// daemonConfig permits the entitlements. A build gets only those that buildctl requests for it.
func (j *job) daemonConfig(box sandbox) string {
	config := fmt.Sprintf(`root = %q
insecure-entitlements = ["network.host", "security.insecure"]
grpc.address = [%q]
otel.socketPath = %q
cdi.disabled = true
worker.containerd.enabled = false
[worker.oci]
enabled = true
networkMode = "host"
defaultCgroupParent = %q
`, j.cacheDir(), "unix://"+j.socket(),
		filepath.Join(j.cfg.socketDir(), "otel.sock"), j.cfg.CgroupParent)
	if box.resolver.IsValid() {
		config += fmt.Sprintf("[dns]\nnameservers = [%q]\n", box.resolver)
	}
	return config
}

// command passes on nothing of the agent's environment but PATH.
func (j *job) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + j.cfg.workDir(), "TMPDIR=" + j.cfg.workDir()}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, stopGrace
	return cmd
}

func (j *job) client(ctx context.Context, args ...string) *exec.Cmd {
	return j.command(ctx, "buildctl", append([]string{"--addr=unix://" + j.socket()}, args...)...)
}

// buildctl runs the client in dir, with its output going to the build's log.
func (j *job) buildctl(ctx context.Context, dir string, args ...string) error {
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends
	defer runtime.UnlockOSThread()
	cmd := j.client(ctx, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, j.log, j.log
	err := cmd.Run()
	if !errors.As(err, new(*exec.ExitError)) {
		return err
	}
	message := strings.TrimPrefix(cmp.Or(j.log.failure, err.Error()), "failed to solve: ")
	if strings.Contains(message, "denied by policy") {
		message += " (a build may read only the images that its own FROM and --from name)"
	}
	if strings.Contains(message, `"/.git`) {
		message += " (a build context has no .git; pass ${GITOPS_COMMIT} under build.args)"
	}
	return errors.New(message)
}
