package worker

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

	"github.com/gitopsd/gitopsd/cluster/internal/reach"
	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/names"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// create creates all containers of the next attempt.
func (j *job) create(ctx context.Context) (out actionResult) {
	if err := j.forEach(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		out.err = fmt.Errorf("remove the previous attempt: %w", err)
		return out
	}
	var gateways []netip.Addr
	for _, n := range j.nets {
		gateways = append(gateways, n.Gateway)
	}
	if taken := network.PortsTaken(ctx, j.ports, gateways); len(taken) > 0 {
		out.err = &reasonError{ReasonPortTaken, true, errors.New(taken[0].Describe())}
		return out
	}
	ns, err := j.attachNetworks(ctx)
	if err != nil {
		out.err = fmt.Errorf("attach networks: %w", err)
		return out
	}
	_ = os.RemoveAll(j.hookDir()) // of the previous attempt
	return j.createContainers(ctx, ns, j.task.Spec.CreateOrder())
}

// createContainers creates containers of the attempt in the network namespace ns.
func (j *job) createContainers(ctx context.Context, ns string, containers []*manifest.Container) (out actionResult) {
	t := &j.task
	if out = j.admitImages(ctx, containers); out.err != nil {
		return out
	}
	var err error
	for _, c := range containers {
		img := j.images[c.Name]
		if img.Digest == "" {
			if img, err = j.ensureImage(ctx, c); err != nil {
				out.err = fmt.Errorf("image %s: %w", c.Image, err)
				return out
			}
			if out.err = j.admitImage(ctx, c, img); out.err != nil { // the rules may be new
				return out
			}
			if out.images == nil {
				out.images = map[string]Image{}
			}
			out.images[c.Name] = img
		}
		own, err := j.revealed(c)
		if out.err = cmp.Or(err, checkNonRoot(c, img)); out.err == nil {
			out.err = j.writeTemplates(c, &own)
		}
		if out.err != nil {
			return out
		}
		addNomadEnv(&own) // after the templates, whose output an upgrade must not change
		pipes, err := j.applySession(ctx, &own, img)
		if err != nil {
			out.err = err
			return out
		}
		mounts, err := j.resolveMounts(ctx, c, img)
		if err == nil {
			err = createAllocDirs(c, mounts)
		}
		if err != nil {
			out.err = err
			return out
		}
		var profile string
		if digest := c.SeccompDigest(); digest != "" {
			runtime.BeginCall(ctx, ReasonPreparing, "fetching the seccomp profile of %s", c.Name)
			if profile, err = j.cfg.Content.Materialise(ctx, digest, false, false); err != nil {
				out.err = fmt.Errorf("seccomp profile of %s: %w", c.Name, err)
				return out
			}
		}
		id := containerID(t.ID, c.Name, t.Spec.Name, j.action.Attempt)
		spec := ContainerSpec{
			ID: id, Image: c.Image, Digest: img.Digest, Spec: own, Mounts: mounts, NetNS: ns, Hostname: j.hostname(),
			Domain:  t.Spec.Domainname,
			PIDMode: t.Spec.PID, IPCMode: t.Spec.IPC, UserNS: t.Spec.UserNS, Sysctls: t.Spec.Sysctls,
			Seccomp: profile, Cgroup: j.cgroup(id), LogDir: j.logDir(t.ID, c.Name), Pipes: pipes,
			Labels: map[string]string{
				labelCluster: j.cfg.Cluster, labelNode: j.cfg.Node, labelTask: t.ID, labelContainer: c.Name,
				labelSpec:    t.Task.Spec,
				labelAttempt: strconv.Itoa(j.action.Attempt), labelStreak: strconv.Itoa(j.action.Streak),
				labelFailures: strconv.Itoa(j.action.Failures),
				labelSource:   j.source, labelRevision: t.Revision.Commit, labelPolicy: j.policy,
			},
		}
		if c.UTS == "host" { // also for a joined service
			spec.Hostname, _ = os.Hostname()
		}
		if out.err = j.joinNamespaces(ctx, c, &spec); out.err != nil {
			return out
		}
		j.labelJoined(c, spec.Labels)
		if c.InitContainer {
			spec.Labels[labelInit] = "yes"
		}
		if isReplaceable(&t.Spec, c, img) {
			spec.Stack, spec.Service = t.Stack, t.Service
		}
		runtime.BeginCall(ctx, ReasonPreparing, "creating container %s%s", c.Name, describeDevices(mounts))
		err = j.createContainer(ctx, spec)
		if errors.Is(err, ErrNotFound) { // an operator or disk pressure removed the image
			if img, err = j.ensureImage(ctx, c); err == nil {
				err = j.admitImage(ctx, c, img)
			}
			if err == nil {
				maps.Copy(j.images, out.images)
				j.images[c.Name] = img // an image that was built again has a new digest
				spec.Digest, out.images = img.Digest, j.images
				err = j.createContainer(ctx, spec)
			}
		}
		if err != nil {
			out.err = fmt.Errorf("create container %s: %w", c.Name, err)
			return out
		}
	}
	return out
}

func (j *job) createContainer(ctx context.Context, spec ContainerSpec) (err error) {
	if spec.Layer, err = j.claimLayer(ctx, &spec); err != nil {
		return err
	}
	return j.cfg.Runtime.Create(ctx, spec)
}

// isReplaceable reports whether a container keeps no data that its successor would miss, and mounts nothing that can
// hang, such as the share of a dead file server.
func isReplaceable(s *manifest.Service, c *manifest.Container, img Image) bool {
	lasting := slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
		return m.Kind != manifest.MountTmpfs && m.Kind != manifest.MountContent && m.Kind != manifest.MountScratch
	})
	return !lasting && len(img.Config.Volumes) == 0 && !s.Exclusive
}

func (j *job) hostname() string {
	if h := j.task.Spec.Hostname; h != "" {
		return j.expandTemplates(h)
	}
	if c := j.task.Spec.Containers; j.task.Spec.NetworkMode == "host" || len(c) > 0 && c[0].UTS == "host" {
		h, _ := os.Hostname()
		return h
	}
	return cmp.Or(j.task.Hostname, fmt.Sprintf("%s-%d", j.task.Service, j.task.Slot))
}

// attachNetworks creates the task's network namespace and returns its path, or "" for the host's.
func (j *job) attachNetworks(ctx context.Context) (string, error) {
	if j.task.Spec.NetworkMode == "host" {
		return "", nil
	}
	e, err := j.endpoint()
	if err != nil {
		return "", err
	}
	return j.cfg.Network.Attach(ctx, e)
}

// endpoint returns the desired state of the task's network namespace.
func (j *job) endpoint() (network.Endpoint, error) {
	t := &j.task
	e := network.Endpoint{Task: t.ID, Sysctls: netSysctls(t.Spec.Sysctls)}
	e.OwnRouting = reach.RoutingOf(&t.Spec) != names.RoutingManaged
	for i, at := range t.Spec.Networks {
		if t.Spec.NetworkMode == "none" {
			break
		}
		if err := j.networkErrs[at.Network]; err != nil {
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
func (j *job) start(ctx context.Context) error {
	if err := j.keepDataBeforeStart(ctx); err != nil {
		return err
	}
	if j.task.Spec.Exclusive {
		if err := j.guardContainers(ctx); err != nil {
			return &reasonError{converge.ReasonLease, false, fmt.Errorf("acquire exclusive lease: %w", err)}
		}
	}
	if err := j.settleWorkCopies(ctx, true); err != nil {
		return err
	}
	for _, c := range j.task.Spec.StartOrder() {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		if !slices.Contains(j.action.Containers, id) {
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
func (j *job) updateLimits(ctx context.Context) error {
	var errs []error
	for i := range j.task.Spec.Containers {
		c := &j.task.Spec.Containers[i]
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		if slices.Contains(j.action.Containers, id) { // an init container has exited
			errs = append(errs, j.cfg.Inspector.Update(ctx, id, c.Resources))
		}
	}
	return errors.Join(errs...)
}

// checkNonRoot refuses a container that must not run as root, but would. Like Kubernetes, it needs a numeric user.
func checkNonRoot(c *manifest.Container, img Image) error {
	user, _, _ := strings.Cut(cmp.Or(c.User, img.Config.User, "0"), ":")
	if uid, err := strconv.Atoi(user); c.NonRoot && (err != nil || uid == 0) {
		return &reasonError{ReasonCreate, true, fmt.Errorf(
			"container %s has runAsNonRoot, but its user is %q; set runAsUser to a number other than 0", c.Name, user)}
	}
	return nil
}

// addLANs marks the interfaces that are on macvlan networks.
func (j *job) addLANs(interfaces []network.Interface) error {
	view := j.cfg.Log.View()
	for i, in := range interfaces {
		lan, ok := reach.LANOf(view, in.Network, j.cfg.Node)
		if !ok {
			continue
		}
		if j.task.Spec.Allow != nil {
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
