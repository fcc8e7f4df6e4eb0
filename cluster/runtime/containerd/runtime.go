package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	eventsapi "github.com/containerd/containerd/api/events"
	"github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/containerd/typeurl/v2"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/selinux/go-selinux"
	"github.com/sirupsen/logrus"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// Options select and configure a containerd. Zero fields mean the defaults.
type Options struct {
	Address string // containerd's socket, an absolute path; default /run/containerd/containerd.sock
	// Namespace is the containerd namespace for all objects; default "gitopsd". It must be unique among the agents of a
	// machine, even with different containerds, because runc stores its state under that name.
	Namespace string
	// CgroupParent is the parent cgroup of containers that specify none; default "/" plus the namespace. RemoveAll
	// removes it.
	CgroupParent string
	Snapshotter  string // default overlayfs
	StateDir     string // for what is gone after a reboot; default /run/gitopsd and the namespace
	KeeperPath   string // absolute path of the static gitops-keeper binary; default: beside the running program
	// Guest means that another process is the agent of this namespace. Apparent leftovers may be its work in progress,
	// and are not removed.
	Guest bool
	// CredentialFiles are files in the form of docker's config.json, tried in order. They are read at each use.
	CredentialFiles []string
	// CDIDirs hold the specs of CDI devices. The default is /etc/cdi and /var/run/cdi.
	CDIDirs []string
	// PlainHTTP names registries (host or host:port) that speak HTTP without TLS. Those on a loopback address always may.
	PlainHTTP []string
	// Registries holds certificates, mirrors and deadlines.
	Registries RegistryOptions
	// Pulls is how many images are pulled at once; default 6.
	Pulls  int
	Logger *slog.Logger // default: nothing is logged
}

func (o Options) withDefaults() (Options, error) {
	o.Address = firstOf(o.Address, "/run/containerd/containerd.sock")
	o.Namespace = firstOf(o.Namespace, "gitopsd")
	o.CgroupParent = firstOf(o.CgroupParent, "/"+o.Namespace)
	o.Snapshotter = firstOf(o.Snapshotter, "overlayfs")
	o.StateDir = firstOf(o.StateDir, filepath.Join("/run/gitopsd", o.Namespace))
	if o.Pulls <= 0 {
		o.Pulls = 6
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.KeeperPath == "" {
		self, err := os.Executable()
		if err != nil {
			return o, fmt.Errorf("find gitops-keeper next to this program: %w", err)
		}
		o.KeeperPath = filepath.Join(filepath.Dir(self), "gitops-keeper")
	}
	for _, p := range []string{o.Address, o.StateDir, o.KeeperPath, o.CgroupParent} {
		if !filepath.IsAbs(p) {
			return o, fmt.Errorf("path %s must be absolute", p)
		}
	}
	if info, err := os.Stat(o.KeeperPath); err != nil || info.Mode()&0o111 == 0 {
		return o, fmt.Errorf("%s is not an executable file: install gitops-keeper there or pass --keeper", o.KeeperPath)
	}
	return o, nil
}

// Runtime is a connection to containerd. It implements [runtime.Runtime], [runtime.Images] and [runtime.Inspector], and it is safe for
// concurrent use.
type Runtime struct {
	o          Options
	client     *client.Client
	host       host
	creds      *credentials
	pulls      chan struct{}
	layerLocks keyedLocks
	lookups    chan struct{} // limits concurrent tag lookups
	runcSlots  chan struct{} // see acquireRuncSlot
	flights    flights
	shims      shims
	root       string // where containerd keeps unpacked images; "" = not known
	reserve    uint64 // of the disk there, in bytes
	spaceFreer func(ctx context.Context, dir string) bool
	filling    sync.Map // a mutex for each volume that is filled from an image
	execs      execOrigins
	groups     sync.Map // the [cgroup] of each container; querying containerd for it would dominate idle CPU

	holds     sync.Map // the *holdError of each registry host
	manifests *lru.Cache[string, []byte]
	trust     layerTrust

	helpers    sync.Map        // the *checkHelper of each container
	closed     context.Context // ends with Close, and with it the helpers
	markClosed context.CancelFunc

	mu     sync.Mutex
	images map[imageKey]*imageFacts
}

var (
	_ runtime.Runtime       = (*Runtime)(nil)
	_ runtime.UserResolver  = (*Runtime)(nil)
	_ runtime.Stopper       = (*Runtime)(nil)
	_ runtime.Images        = (*Runtime)(nil)
	_ runtime.Inspector     = (*Runtime)(nil)
	_ runtime.CounterReader = (*Runtime)(nil)
	_ runtime.LayerKeeper   = (*Runtime)(nil)
	_ runtime.LayerSizer    = (*Runtime)(nil)
	_ runtime.ProcessRunner = (*Runtime)(nil)
	_ runtime.Signaler      = (*Runtime)(nil)
	_ runtime.SpaceUser     = (*Runtime)(nil)
	_ runtime.VolumeFiller  = (*Runtime)(nil)
)

// maxLookups bounds the concurrent tag lookups in registries.
const maxLookups = 16

// cleanupTime bounds the cleanup after a failure or a canceled call.
const cleanupTime = 20 * time.Second

// Open connects to containerd and creates the namespace. It fails if containerd does not respond. Later, the client
// reconnects by itself when containerd restarts. Open starts no background work.
func Open(ctx context.Context, o Options) (*Runtime, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	store, layers := &documents{}, &unpacker{}
	c, err := client.New(o.Address, client.WithDefaultNamespace(o.Namespace), client.WithTimeout(3*time.Second),
		client.WithServices(client.WithContentStore(store), client.WithDiffService(layers)))
	if err != nil {
		return nil, fmt.Errorf("connect to containerd at %s: %w", o.Address, err)
	}
	store.Store = proxy.NewContentStore(c.Conn())
	r := &Runtime{o: o, client: c, creds: &credentials{files: o.CredentialFiles, log: o.Logger}, pulls: make(chan struct{}, o.Pulls), lookups: make(chan struct{}, maxLookups),
		runcSlots: make(chan struct{}, max(4, min(4*goruntime.GOMAXPROCS(0), 32))), images: map[imageKey]*imageFacts{},
		shims: shims{open: map[string][]*shim{}, of: map[string]*shim{}}, manifests: newManifestCache()}
	layers.connect(r)
	r.trust.since = time.Now()
	r.closed, r.markClosed = context.WithCancel(context.WithoutCancel(ctx))
	if err := r.open(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// OutputDir is where containers write what goes to their logs, in the StateDir of a runtime. A keeper must serve it: see [tasklog.Keep].
func OutputDir(stateDir string) string { return filepath.Join(stateDir, "output") }

func (r *Runtime) open(ctx context.Context) error {
	if _, err := os.Stat(r.o.Address); errors.Is(err, fs.ErrNotExist) {
		return withKind(runtime.ErrUnavailable, "connect to containerd: socket %s does not exist; install and start containerd", r.o.Address)
	}
	ctx = r.in(ctx)
	v, err := r.client.Version(ctx)
	if err != nil {
		return wrap(err, "connect to containerd at %s", r.o.Address)
	}
	err = r.client.NamespaceService().Create(ctx, r.o.Namespace, map[string]string{managedLabel: "true"})
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return wrap(err, "create containerd namespace %s", r.o.Namespace)
	}
	if err := os.MkdirAll(OutputDir(r.o.StateDir), 0o700); err != nil {
		return fmt.Errorf("create the state directory: %w", err)
	}
	if err := tasklog.Sweep(OutputDir(r.o.StateDir)); err != nil {
		return fmt.Errorf("clean up the state directory: %w", err)
	}
	r.initDiskReserve(ctx)
	r.host = host{unified: unified(), swap: hasSwapLimits(), openFiles: openFiles(), keeper: r.o.KeeperPath, kernel: kernel(), apparmor: r.loadAppArmor(ctx),
		readOnlyBelow: readOnlyBelow(), noMemory: !hasMemoryController(), userNS: userns.RunningInUserNS(), selinux: selinux.GetEnabled()}
	if !r.o.Guest {
		if err := r.sweep(ctx); err != nil {
			return err
		}
	}
	r.o.Logger.Info("connected to containerd", "address", r.o.Address, "version", v.Version, "namespace", r.o.Namespace)
	return nil
}

// acquireRuncSlot waits for a slot for a call that runs runc, and returns the function that releases it. Each call
// costs tens of milliseconds of CPU, and more than a few per core only contend for caches and kernel locks. Do not hold
// a slot while waiting for anything else, such as the exit of a signaled process.
func (r *Runtime) acquireRuncSlot(ctx context.Context) (leave func(), err error) {
	select {
	case r.runcSlots <- struct{}{}:
		return func() { <-r.runcSlots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Close closes the connection. Containers keep running.
func (r *Runtime) Close() error {
	r.markClosed()
	return r.client.Close()
}

// Labels and names that mark what is ours in containerd.
const (
	managedLabel  = "gitopsd/managed"
	importedLabel = "gitopsd/imported" // an image that a user imported; it stays until a user removes it
	internalLabel = "gitopsd.runtime/" // labels with this prefix are this package's own and are not shown
	imageLabel    = internalLabel + "image"
	digestLabel   = internalLabel + "digest"
	cgroupLabel   = internalLabel + "cgroup"
	commandLabel  = internalLabel + "command"
	limitsLabel   = internalLabel + "limits"
	pullLabel     = internalLabel + "pull"  // on a lease: the digest and platform that are being pulled
	gcRootLabel   = "containerd.io/gc.root" // exempts an object from containerd's garbage collection
	viewPrefix    = "gitopsd-view-"
	runtimeName   = "io.containerd.runc.v2"
)

// in returns ctx with our namespace. It also silences the client library, which logs the errors that it returns.
func (r *Runtime) in(ctx context.Context) context.Context {
	return log.WithLogger(namespaces.WithNamespace(ctx, r.o.Namespace), silent)
}

var silent = logrus.NewEntry(&logrus.Logger{
	Out: io.Discard, Formatter: &logrus.TextFormatter{}, Hooks: logrus.LevelHooks{}, Level: logrus.PanicLevel,
})

// taskTime bounds the calls that create and delete a container's process. They can be slow after a boot, when all tasks
// start at once on a slow disk.
const taskTime = 3 * time.Minute

// uninterruptible returns a context for a call that must complete. containerd continues a call after its client cancels
// it, which would leave a partly created or removed container and an orphaned shim.
func uninterruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), taskTime)
}

// cleanup returns a context for work that must run even if ctx has ended.
func cleanup(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
}

// sweep removes the image views and temporary mounts that a killed agent left behind.
func (r *Runtime) sweep(ctx context.Context) error {
	sn := r.client.SnapshotService(r.o.Snapshotter)
	var stale []string
	err := sn.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if strings.HasPrefix(info.Name, viewPrefix) {
			stale = append(stale, info.Name)
		}
		return nil
	})
	if errdefs.IsInvalidArgument(err) { // not loaded
		return r.snapshotterError(err)
	}
	if err != nil {
		return wrap(err, "list the snapshots of %s", r.o.Snapshotter)
	}
	if left, err := filepath.Glob(filepath.Join(r.o.StateDir, mountPrefix+"*")); err == nil {
		for _, dir := range left {
			_ = unmount(dir) // what can't be unmounted now is tried again at the next call
		}
	}
	for _, name := range stale {
		if err := sn.Remove(ctx, name); err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "remove snapshot %s", name)
		}
	}
	return nil
}

// List implements [runtime.Runtime]. It costs two calls to containerd, however many containers run, and reads the limits from the
// kernel. A container whose process went with the machine's last boot is Lost.
func (r *Runtime) List(ctx context.Context) ([]runtime.Container, error) {
	ctx = r.in(ctx)
	records, err := r.client.ContainerService().List(ctx, `labels."`+managedLabel+`"==true`)
	if err != nil {
		return nil, wrap(err, "list containers")
	}
	running, err := r.client.TaskService().List(ctx, &tasks.ListTasksRequest{})
	if err != nil {
		return nil, wrap(err, "list tasks")
	}
	byID := make(map[string]*tasktypes.Process, len(running.Tasks))
	for _, t := range running.Tasks {
		byID[t.ID] = t
	}
	out := make([]runtime.Container, 0, len(records))
	for _, rec := range records {
		t := byID[rec.ID]
		if t == nil { // containerd 2 omits tasks whose shim does not respond
			if t, err = r.process(ctx, rec.ID); err != nil {
				return nil, err
			}
		}
		out = append(out, r.container(ctx, rec, t))
	}
	return out, nil
}

// process returns containerd's status of a container's process, or nil if there is none. If the shim does not respond,
// containerd 1 reports an unknown status and containerd 2 a deadline error. Both are returned as unknown.
func (r *Runtime) process(ctx context.Context, id string) (*tasktypes.Process, error) {
	t, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
	switch err = native(err); {
	case errdefs.IsNotFound(err):
		return nil, nil
	case errdefs.IsDeadlineExceeded(err) && ctx.Err() == nil:
		return &tasktypes.Process{ID: id, Status: tasktypes.Status_UNKNOWN}, nil
	case err != nil:
		return nil, wrap(err, "inspect container %s", id)
	}
	return t.Process, nil
}

// Get implements [runtime.Runtime].
func (r *Runtime) Get(ctx context.Context, id string) (runtime.Container, error) {
	ctx = r.in(ctx)
	rec, err := r.client.ContainerService().Get(ctx, id)
	if err != nil {
		return runtime.Container{}, wrap(err, "inspect container %s", id)
	}
	t, err := r.process(ctx, id)
	if err != nil {
		return runtime.Container{}, err
	}
	return r.container(ctx, rec, t), nil
}

func (r *Runtime) container(ctx context.Context, rec containers.Container, t *tasktypes.Process) runtime.Container {
	c := runtime.Container{ID: rec.ID, Image: rec.Labels[imageLabel], Digest: rec.Labels[digestLabel], Asked: rec.Labels[limitsLabel], Labels: userLabels(rec.Labels)}
	c.StartedAt = r.marked(started, rec.ID)
	if t == nil {
		c.Phase, c.ExitCode = runtime.Lost, client.UnknownExitStatus
		return c
	}
	c.PID = int(t.Pid)
	switch t.Status {
	case tasktypes.Status_CREATED:
		c.Phase, c.StartedAt = runtime.Created, time.Time{}
	case tasktypes.Status_PAUSED, tasktypes.Status_PAUSING:
		c.Phase = runtime.Paused
	case tasktypes.Status_RUNNING:
		c.Phase = runtime.Running
	case tasktypes.Status_UNKNOWN:
		r.inferPhase(ctx, &c, rec)
	default:
		c.Phase, c.PID = runtime.Exited, 0
		c.ExitCode = int(t.ExitStatus)
		c.ExitedAt = t.ExitedAt.AsTime()
	}
	cg := openCgroup(rec.Labels[cgroupLabel], r.host.unified)
	if c.Phase == runtime.Exited {
		c.OOMKilled = c.ExitCode != 0 && cg.oomKills() > 0
		return c
	}
	c.Limits = cg.limits()
	return c
}

// shimTime bounds the wait for an exit status from a shim that did not respond to containerd.
const shimTime = 10 * time.Second

// inferPhase determines the state of a container whose shim did not respond in time. On a busy machine that does not
// mean that the container failed, so the cgroup decides. Only the shim knows the exit status.
func (r *Runtime) inferPhase(ctx context.Context, c *runtime.Container, rec containers.Container) {
	group := openCgroup(rec.Labels[cgroupLabel], r.host.unified)
	c.PID = group.first()
	switch {
	case c.PID == 0:
		ctx, cancel := context.WithTimeout(ctx, shimTime)
		defer cancel()
		end, err := r.client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: rec.ID})
		if err != nil {
			c.Phase, c.ExitCode = runtime.Lost, client.UnknownExitStatus
			return
		}
		c.Phase, c.ExitCode, c.ExitedAt = runtime.Exited, int(end.ExitStatus), end.ExitedAt.AsTime()
	case c.StartedAt.IsZero():
		c.Phase = runtime.Created
	case group.frozen():
		c.Phase = runtime.Paused
	default:
		c.Phase = runtime.Running
	}
}

func userLabels(labels map[string]string) map[string]string {
	out := make(map[string]string, len(labels))
	for k, v := range labels {
		if k != managedLabel && !strings.HasPrefix(k, internalLabel) {
			out[k] = strings.TrimPrefix(v, "=")
		}
	}
	return out
}

// encodeLabel escapes an empty value, which containerd would drop.
func encodeLabel(v string) string {
	if v == "" || v[0] == '=' {
		return "=" + v
	}
	return v
}

// containerd does not record when a container was started or sent its stop signal, so marker files do.
const (
	started  = "started"
	stopping = "stopping"
)

func (r *Runtime) markFile(kind, id string) string { return filepath.Join(r.o.StateDir, kind, id) }

// marked returns when a container was marked, or zero. If the wall clock has been stepped since, the result is adjusted
// to the new clock.
func (r *Runtime) marked(kind, id string) time.Time {
	file := r.markFile(kind, id)
	info, err := os.Stat(file)
	if err != nil {
		return time.Time{}
	}
	at := info.ModTime()
	noted, err := os.ReadFile(file)
	if err != nil {
		return at
	}
	began, err := time.ParseDuration(string(noted)) // older versions left the file empty
	if ago := lease.Now() - began; err == nil && ago >= 0 {
		if now := time.Now().Round(0); now.Sub(at.Add(ago)).Abs() > time.Second {
			return now.Add(-ago)
		}
	}
	return at
}

// mark records the time of a container event: the wall clock as the file's mtime, and the monotonic clock as its
// content.
func (r *Runtime) mark(kind, id string) error {
	file := r.markFile(kind, id)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(file, []byte(lease.Now().String()), 0o600); err != nil {
		return err
	}
	// File timestamps lag by up to 10 ms, so a task could appear to start before its dependency exited.
	now := time.Now()
	return os.Chtimes(file, now, now)
}

// unmark removes a container's start and stop markers.
func (r *Runtime) unmark(id string) error {
	for _, kind := range []string{started, stopping} {
		if err := os.Remove(r.markFile(kind, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Watch implements [runtime.Runtime].
func (r *Runtime) Watch(ctx context.Context, changed func(runtime.Event)) error {
	ctx, cancel := context.WithCancel(r.in(ctx))
	defer cancel()
	const ready = "/gitopsd/ready"
	envelopes, errs := r.client.EventService().Subscribe(ctx,
		`namespace==`+r.o.Namespace+`,topic~="^/tasks/(exit|oom|paused|resumed|delete)$"`,
		`namespace==`+r.o.Namespace+`,topic=="`+ready+`"`)
	// The subscription is active once our own event comes back. The event is repeated, because those sent before the
	// subscription are lost.
	hello := time.NewTicker(50 * time.Millisecond)
	defer hello.Stop()
	listening := false
	for {
		select {
		case <-hello.C:
			// Any registered message will do: only its topic is read.
			err := r.client.EventService().Publish(ctx, ready, &eventsapi.NamespaceCreate{Name: r.o.Namespace})
			if err != nil {
				return wrap(err, "watch containers")
			}
		case err := <-errs:
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err == nil {
				return withKind(runtime.ErrUnavailable, "watch containers: containerd closed the event stream")
			}
			return wrap(err, "watch containers")
		case e := <-envelopes:
			if e == nil {
				continue
			}
			if e.Topic == ready {
				hello.Stop()
				if !listening {
					listening = true
					changed(runtime.Event{Kind: runtime.EventOther})
				}
				continue
			}
			if ev, ok := event(e.Event); ok {
				changed(ev)
			}
		}
	}
}

func event(payload typeurl.Any) (runtime.Event, bool) {
	v, err := typeurl.UnmarshalAny(payload)
	if err != nil {
		return runtime.Event{}, false
	}
	switch e := v.(type) {
	case *eventsapi.TaskExit:
		// An exec process exits with its own ID.
		return runtime.Event{ID: e.ContainerID, Kind: runtime.EventExit}, e.ID == e.ContainerID
	case *eventsapi.TaskOOM:
		return runtime.Event{ID: e.ContainerID, Kind: runtime.EventOOM}, true
	case *eventsapi.TaskPaused:
		return runtime.Event{ID: e.ContainerID, Kind: runtime.EventOther}, true
	case *eventsapi.TaskResumed:
		return runtime.Event{ID: e.ContainerID, Kind: runtime.EventOther}, true
	case *eventsapi.TaskDelete:
		return runtime.Event{ID: e.ContainerID, Kind: runtime.EventOther}, e.ID == "" || e.ID == e.ContainerID
	}
	return runtime.Event{}, false
}

// RemoveAll removes all containers, snapshots, images, leases and content in the namespace, then the namespace, the
// cgroups and the state directory. It is for tests and for uninstalling an agent. The caller must remove the log files.
func (r *Runtime) RemoveAll(ctx context.Context) error {
	ctx = r.in(ctx)
	records, err := r.client.ContainerService().List(ctx)
	if err != nil {
		return wrap(err, "list containers")
	}
	var wg sync.WaitGroup
	errs := make([]error, len(records))
	parents := map[string]bool{r.o.CgroupParent: true}
	limit := make(chan struct{}, 8)
	for i, rec := range records {
		if cg := rec.Labels[cgroupLabel]; cg != "" {
			parents[path.Dir(cg)] = true
		}
		wg.Go(func() {
			limit <- struct{}{}
			defer func() { <-limit }()
			errs[i] = r.Remove(ctx, rec.ID)
		})
	}
	wg.Wait()
	if err := errors.Join(append(errs, r.removeKeptLayers(ctx))...); err != nil {
		return err
	}
	list, err := r.client.ImageService().List(ctx)
	if err != nil {
		return wrap(err, "list images")
	}
	if err := r.removeImages(ctx, list); err != nil {
		return err
	}
	if err := r.removeLeftovers(ctx); err != nil {
		return err
	}
	if err := r.client.NamespaceService().Delete(ctx, r.o.Namespace); err != nil && !errdefs.IsNotFound(err) {
		return wrap(err, "remove containerd namespace %s", r.o.Namespace)
	}
	for parent := range parents {
		if err := removeCgroups(ctx, parent); err != nil {
			return err
		}
	}
	if err := r.killShims(ctx); err != nil {
		return err
	}
	if err := r.unloadAppArmor(); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join("/run/containerd/runc", r.o.Namespace)); err != nil {
		return fmt.Errorf("remove runc's state: %w", err)
	}
	if err := os.RemoveAll(r.o.StateDir); err != nil {
		return fmt.Errorf("remove the state directory: %w", err)
	}
	r.mu.Lock()
	clear(r.images)
	r.mu.Unlock()
	return nil
}

// killShims kills the namespace's shims and waits for them to exit. Their containers are already gone, and most shims
// are exiting anyway. An orphaned shim would run forever: containerd forgets it if it dies while removing a container.
func (r *Runtime) killShims(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTime)
	defer cancel()
	for pid := range shimsOf(r.o.Namespace) {
		ended, err := watchProcess(pid)
		if err != nil {
			continue // it is gone
		}
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop shim %d: %w", pid, err)
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return fmt.Errorf("stop shim %d: %w", pid, ctx.Err())
		}
	}
	return nil
}

// shimsOf returns the command lines of a namespace's shims by PID, whichever containerd started them.
func shimsOf(namespace string) map[int][]string {
	out := map[int][]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is good
	for _, file := range files {
		line, err := os.ReadFile(file)
		if err != nil || !strings.Contains(string(line), "\x00-namespace\x00"+namespace+"\x00") || !strings.Contains(string(line), "containerd-shim") {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil {
			out[pid] = strings.Split(string(line), "\x00")
		}
	}
	return out
}

// HomeOf returns the address of the containerd that owns a namespace's running containers, or "" if none is running.
// The containers keep running while that containerd is down, and no other containerd knows of them.
func HomeOf(namespace string) string {
	for _, args := range shimsOf(namespace) {
		if i := slices.Index(args, "-address"); i > 0 && i+1 < len(args) {
			return strings.TrimPrefix(args[i+1], "unix://")
		}
	}
	return ""
}

// removeLeftovers removes leases, snapshots and content that nothing refers to any more.
func (r *Runtime) removeLeftovers(ctx context.Context) error {
	held, err := r.client.LeasesService().List(ctx)
	if err != nil {
		return wrap(err, "list leases")
	}
	for _, l := range held { // a garbage collection in the background would race with the removals below
		if err := r.client.LeasesService().Delete(ctx, l, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "remove lease %s", l.ID)
		}
	}
	// A snapshot can be removed only after its children, so remove leaves until none is left.
	sn := r.client.SnapshotService(r.o.Snapshotter)
	for {
		parents, names := map[string]bool{}, []string{}
		err := sn.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
			parents[info.Parent] = true
			names = append(names, info.Name)
			return nil
		})
		if err != nil {
			return wrap(err, "list snapshots")
		}
		if len(names) == 0 {
			break
		}
		for _, name := range names {
			if parents[name] {
				continue
			}
			if err := sn.Remove(ctx, name); err != nil && !errdefs.IsNotFound(err) {
				return wrap(err, "remove snapshot %s", name)
			}
		}
	}
	return r.removeContent(ctx)
}
