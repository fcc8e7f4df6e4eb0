package taskrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Create creates all containers of the next attempt.
func (j *Job) Create(ctx context.Context) (out Result) {
	j.keepOwnLayers(ctx)
	if err := j.forEach(j.Action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		return Result{Err: fmt.Errorf("remove the previous attempt: %w", err)}
	}
	ns, err := j.connect(ctx)
	if err != nil {
		return Result{Err: err}
	}
	_ = os.RemoveAll(j.hookDir()) // of the previous attempt
	return j.createContainers(ctx, ns, j.ofAttempt(j.Task.Spec.CreateOrder()))
}

// ofAttempt returns the containers that the attempt has.
func (j *Job) ofAttempt(all []*manifest.Container) []*manifest.Container {
	isSkipped := func(c *manifest.Container) bool { return c.PreStart && j.Action.SkipsPreStart }
	return slices.DeleteFunc(slices.Clone(all), isSkipped)
}

// attach does all that [Job.Create] does without a look at the mounts.
func (j *Job) attach(ctx context.Context) (out Result) {
	if len(j.Images) < len(j.Task.Spec.Containers) {
		out = j.Pull(ctx)
	}
	if out = j.fetchInputs(ctx, out); out.Err == nil {
		_, out.Err = j.connect(ctx)
	}
	return out
}

// connect is [Job.AttachNetworks] for a task whose new host ports must be free.
func (j *Job) connect(ctx context.Context) (ns string, err error) {
	var gateways []netip.Addr
	for _, n := range j.Nets {
		gateways = append(gateways, n.Gateway)
	}
	if taken := network.PortsTaken(ctx, j.Ports, gateways); len(taken) > 0 {
		return "", &reasonError{catalog.PortTaken, true, errors.New(taken[0].Describe())}
	}
	if ns, err = j.AttachNetworks(ctx); err != nil {
		return "", fmt.Errorf("attach networks: %w", err)
	}
	return ns, nil
}

// createContainers creates containers of the attempt in the network namespace ns.
func (j *Job) createContainers(ctx context.Context, ns string, containers []*manifest.Container) (out Result) {
	t := &j.Task
	if out = j.admitImages(ctx, containers); out.Err != nil {
		return out
	}
	var err error
	for _, c := range containers {
		img := j.Images[c.Name]
		if img.Digest == "" {
			if img, err = j.EnsureImage(ctx, c); err != nil {
				out.Err = fmt.Errorf("image %s: %w", c.Image, err)
				return out
			}
			if out.Err = j.admitImage(ctx, c, img); out.Err != nil { // the rules may be new
				return out
			}
			if out.Images == nil {
				out.Images = map[string]runtime.Image{}
			}
			out.Images[c.Name] = img
		}
		own, err := j.revealed(c)
		if out.Err = cmp.Or(err, checkNonRoot(c, img)); out.Err == nil {
			out.Err = j.writeTemplates(c, &own)
		}
		if out.Err != nil {
			return out
		}
		addNomadEnv(&own) // after the templates, whose output an upgrade must not change
		pipes, err := j.applySession(ctx, &own, img)
		if err != nil {
			out.Err = err
			return out
		}
		mounts, err := j.resolveMounts(ctx, c, img)
		if err == nil {
			err = createAllocDirs(c, mounts)
		}
		if err == nil {
			err = j.fillVolumes(ctx, c, img, mounts)
		}
		if err != nil {
			out.Err = err
			return out
		}
		var profile string
		if digest := c.SeccompDigest(); digest != "" {
			runtime.BeginCall(ctx, catalog.TaskPreparing, "fetching the seccomp profile of %s", c.Name)
			if profile, err = j.cfg.Content.Materialise(ctx, digest, false, false); err != nil {
				out.Err = fmt.Errorf("seccomp profile of %s: %w", c.Name, err)
				return out
			}
		}
		id := ContainerID(t.ID, c.Name, t.Spec.Name, j.Action.Attempt)
		spec := runtime.ContainerSpec{
			ID: id, Image: c.Image, Digest: img.Digest, Spec: own, Mounts: mounts, NetNS: ns, Hostname: j.Hostname(),
			Domain:  t.Spec.Domainname,
			PIDMode: t.Spec.PID, IPCMode: t.Spec.IPC, UserNS: t.Spec.UserNS, Sysctls: t.Spec.Sysctls,
			Seccomp: profile, Cgroup: j.Cgroup(id), LogDir: j.LogDir(t.ID, c.Name), Pipes: pipes,
			Labels: map[string]string{
				LabelCluster: j.cfg.Cluster, LabelNode: j.cfg.Node, LabelTask: t.ID, LabelContainer: c.Name,
				LabelSpec:    t.Task.Spec,
				labelAttempt: strconv.Itoa(j.Action.Attempt), labelStreak: strconv.Itoa(j.Action.Streak),
				labelFailures: strconv.Itoa(j.Action.Failures),
				labelSource:   j.Source, labelRevision: t.Revision.Commit, labelPolicy: j.Policy,
				LabelOwnLookups: "yes",
			},
		}
		if c.UTS == "host" { // also for a joined service
			spec.Hostname, _ = os.Hostname()
		}
		if out.Err = j.joinNamespaces(ctx, c, &spec); out.Err != nil {
			return out
		}
		j.labelJoined(c, spec.Labels)
		if c.InitContainer {
			spec.Labels[labelInit] = "yes"
		}
		spec.Stack = j.shimGroup(c, img, mounts)
		spec.Service = t.Key()
		runtime.BeginCall(ctx, catalog.TaskPreparing, "creating container %s%s", c.Name, describeDevices(mounts))
		j.recordSources(c, mounts)
		err = j.createContainer(ctx, spec)
		if errors.Is(err, runtime.ErrNotFound) { // an operator or disk pressure removed the image
			if img, err = j.EnsureImage(ctx, c); err == nil {
				err = j.admitImage(ctx, c, img)
			}
			if err == nil {
				maps.Copy(j.Images, out.Images)
				j.Images[c.Name] = img // an image that was built again has a new digest
				spec.Digest, out.Images = img.Digest, j.Images
				err = j.createContainer(ctx, spec)
			}
		}
		if err != nil {
			out.Err = fmt.Errorf("create container %s: %w", c.Name, err)
			return out
		}
		j.recordSpecInLog(c.Name)
	}
	return out
}

func (j *Job) createContainer(ctx context.Context, spec runtime.ContainerSpec) (err error) {
	if spec.Layer, err = j.claimLayer(ctx, &spec); err != nil {
		return err
	}
	return j.cfg.Runtime.Create(ctx, spec)
}

// Hostname returns the host name of the task.
func (j *Job) Hostname() string {
	if h := j.Task.Spec.Hostname; h != "" {
		return j.expandTemplates(h)
	}
	if c := j.Task.Spec.Containers; j.Task.Spec.NetworkMode == "host" || len(c) > 0 && c[0].UTS == "host" {
		h, _ := os.Hostname()
		return h
	}
	return cmp.Or(j.Task.Hostname, fmt.Sprintf("%s-%d", j.Task.Service, j.Task.Slot))
}

// AttachNetworks creates the task's network namespace and returns its path, or "" for the host's.
func (j *Job) AttachNetworks(ctx context.Context) (string, error) {
	if j.Task.Spec.NetworkMode == "host" {
		return "", j.NetworkErrs[j.Task.Spec.DNS.Network]
	}
	e, err := j.Endpoint()
	if err != nil {
		return "", err
	}
	return j.cfg.Network.Attach(ctx, e)
}

// Endpoint returns the desired state of the task's network namespace.
func (j *Job) Endpoint() (network.Endpoint, error) {
	t := &j.Task
	e := network.Endpoint{Task: t.ID, Sysctls: netSysctls(t.Spec.Sysctls)}
	e.OwnRouting = reach.RoutingOf(&t.Spec) != names.RoutingManaged
	for i, at := range t.Spec.Networks {
		if t.Spec.NetworkMode == "none" {
			break
		}
		if err := j.NetworkErrs[at.Network]; err != nil {
			return e, err // Attach would only report a missing network
		}
		addr, err := netip.ParseAddr(t.Addrs[at.Network])
		if err != nil {
			return e, fmt.Errorf("network %s: the task has no address", at.Network)
		}
		name := t.Spec.InterfaceName(i)
		e.Interfaces = append(e.Interfaces,
			network.Interface{Name: name, Network: at.Network, Address: addr, MAC: at.MAC})
		for _, text := range at.LinkLocal {
			if extra, err := netip.ParseAddr(text); err == nil {
				e.LinkLocal = append(e.LinkLocal, network.LinkLocal{Interface: name, Address: extra})
			}
		}
	}
	return e, j.addLANs(e.Interfaces)
}

// netSysctls returns the sysctls of the network namespace. The runtime sets the others.
func netSysctls(all map[string]string) map[string]string {
	out := map[string]string{}
	for k, v := range all {
		if strings.HasPrefix(k, "net.") {
			out[k] = v
		}
	}
	return out
}

// start runs the created containers, in order.
func (j *Job) start(ctx context.Context) error {
	if err := j.keepDataBeforeStart(ctx); err != nil {
		return err
	}
	if j.Task.Spec.Exclusive {
		if err := j.guardContainers(ctx); err != nil {
			return &reasonError{catalog.TaskLease, false, fmt.Errorf("acquire exclusive lease: %w", err)}
		}
	}
	if err := j.settleWorkCopies(ctx, true); err != nil {
		return err
	}
	for _, c := range j.Task.Spec.StartOrder() {
		id := ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt)
		if !slices.Contains(j.Action.Containers, id) {
			continue
		}
		if err := j.startContainer(ctx, id); err != nil {
			return fmt.Errorf("start container %s: %w", c.Name, err)
		}
		if err := j.postStart(ctx, c, id); err != nil {
			return err
		}
	}
	return nil
}

// updateLimits applies the limits of the spec to the running containers.
func (j *Job) updateLimits(ctx context.Context) error {
	var errs []error
	for i := range j.Task.Spec.Containers {
		c := &j.Task.Spec.Containers[i]
		id := ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt)
		if slices.Contains(j.Action.Containers, id) { // an init container has exited
			errs = append(errs, j.cfg.Inspector.Update(ctx, id, c.Resources))
		}
	}
	return errors.Join(errs...)
}

// checkNonRoot refuses a container that must not run as root, but would. Like Kubernetes, it needs a numeric user.
func checkNonRoot(c *manifest.Container, img runtime.Image) error {
	user, _, _ := strings.Cut(cmp.Or(c.User, img.Config.User, "0"), ":")
	if uid, err := strconv.Atoi(user); c.NonRoot && (err != nil || uid == 0) {
		return &reasonError{catalog.TaskCreate, true, fmt.Errorf(
			"container %s has runAsNonRoot, but its user is %q; set runAsUser to a number other than 0", c.Name, user)}
	}
	return nil
}

// addLANs marks the interfaces that are on macvlan networks.
func (j *Job) addLANs(interfaces []network.Interface) error {
	view := j.cfg.Log.View()
	for i, in := range interfaces {
		lan, ok := reach.LANOf(view, in.Network, j.cfg.Node)
		if !ok {
			continue
		}
		if j.Task.Spec.Allow != nil {
			return fmt.Errorf("x-gitops allow cannot be enforced on macvlan network %s; remove one of them", in.Network)
		}
		for _, n := range view.Nodes.All() {
			if n.Value.Addr == in.Address.String() {
				return fmt.Errorf("address %s belongs to node %s; choose another", in.Address, n.Value.Name)
			}
		}
		interfaces[i].LAN = lan
	}
	return nil
}
