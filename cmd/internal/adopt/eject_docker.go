package adopt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives Docker the images, networks and containers of an ejection. It starts nothing.

// findDocker checks that Docker runs on this machine and has Compose. It returns Docker's data directory.
func (e *Ejection) findDocker(ctx context.Context) (root string, err error) {
	var out bytes.Buffer
	if e.host, err = e.docker.snapshot(ctx); err == nil {
		err = e.docker.run(ctx, queryTimeout, &out, "info", "--format={{.DockerRootDir}}")
	}
	root = strings.TrimSpace(out.String())
	if err == nil {
		_, err = os.Stat(filepath.Join(root, "volumes"))
	}
	if err != nil {
		return "", fmt.Errorf("%w\nStart Docker on this machine, or name it with --docker-host", err)
	}
	for _, isStandalone := range []bool{false, true} {
		e.docker.hasStandaloneCompose = isStandalone
		if e.docker.run(ctx, queryTimeout, nil, "compose", "version") == nil {
			return root, nil
		}
	}
	return "", errors.New("neither `docker compose` nor `docker-compose` works; install Docker Compose")
}

// loadImages gives each tag that Compose uses the digest that runs. Compose itself pulls what a file names by digest.
func (e *Ejection) loadImages(ctx context.Context) error {
	byTag := map[string]map[string]api.ImageExport{} // then by digest
	for _, l := range e.leaving {
		for service, image := range l.Images {
			image.Tag = normalizeImage(cmp.Or(l.model.Services[service].Image, l.project+"-"+service))
			if strings.Contains(image.Tag, "@") {
				continue
			}
			if byTag[image.Tag] == nil {
				byTag[image.Tag] = map[string]api.ImageExport{}
			}
			byTag[image.Tag][image.Digest] = image
		}
	}
	for _, tag := range state.Keys(byTag) {
		if err := e.loadTag(ctx, tag, byTag[tag]); err != nil {
			return err
		}
	}
	return nil
}

// loadTag fails if the digests of a tag are different images. One that adopt took from Docker has another digest than
// in its registry.
func (e *Ejection) loadTag(ctx context.Context, tag string, byDigest map[string]api.ImageExport) error {
	contents := map[string]bool{}
	stacks := map[string]bool{}
	for _, digest := range state.Keys(byDigest) {
		e.Logf("loading %.19s as %s", digest, tag)
		var content bytes.Buffer
		err := e.loadImage(ctx, byDigest[digest])
		if err == nil {
			err = e.docker.run(ctx, queryTimeout, &content, "image", "inspect", "--format={{json .RootFS}}{{json .Config}}", "--", tag)
		}
		if err != nil {
			return fmt.Errorf("load image %s: %w", tag, err)
		}
		contents[content.String()] = true
		stacks[byDigest[digest].Stack] = true
	}
	if len(contents) > 1 {
		return fmt.Errorf("%s runs as several images, and Docker has one for each tag; run `gitopsctl refresh` for %s, "+
			"and `gitopsctl restart` if that changes nothing", tag, strings.Join(state.Keys(stacks), " and "))
	}
	return nil
}

func (e *Ejection) loadImage(ctx context.Context, image api.ImageExport) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r, w := io.Pipe()
	exported := make(chan error, 1)
	go func() {
		exported <- api.ExportImage.Run(ctx, e.Client, image, nil, w)
		w.Close()
	}()
	d := e.docker
	d.input = r
	err := d.run(ctx, changeTimeout, nil, "load", "--quiet")
	r.Close()
	return errors.Join(<-exported, err)
}

func (l *leaving) hasFixedSubnet() bool {
	return slices.ContainsFunc(l.inputs.Stack.Networks, func(n manifest.Network) bool {
		return n.Macvlan == nil && n.Subnet+n.Subnet6 != ""
	})
}

// createContainers has Compose create the containers and their volumes, and returns the copies that fill them.
func (e *Ejection) createContainers(ctx context.Context) (copies []transfer, err error) {
	if err := e.restoreNetworks(ctx, e.findReleasedNetworks()); err != nil {
		return nil, err
	}
	for _, l := range inCreationOrder(e.leaving) {
		e.Logf("creating the containers of project %s", l.project)
		if err := e.createExternals(ctx, l); err != nil {
			return nil, err
		}
		if err := e.runCompose(ctx, l, nil, "create", "--pull", "missing"); err != nil {
			return nil, err
		}
	}
	if e.host, err = e.docker.snapshot(ctx); err != nil {
		return nil, err
	}
	var differences []string
	for _, l := range e.leaving {
		isOther := func(c container) bool { return !c.belongsTo(l.project) }
		if err := e.checkIngressPorts(ctx, slices.DeleteFunc(slices.Clone(e.host.containers), isOther)); err != nil {
			return nil, err
		}
		own, different := l.planCopies(e.host)
		copies = append(copies, own...)
		differences = append(differences, different...)
	}
	if copies, err = mergeCopies(copies); err != nil {
		return nil, err
	}
	return copies, errors.Join(e.checkDestinations(copies), checkReplaceable(copies), checkSpace(copies),
		e.accept("Docker would not get all data", differences))
}

// planCopies maps the stack's data to the mounts of Docker's containers.
func (l *leaving) planCopies(h *host) (copies []transfer, differences []string) {
	for _, c := range h.containers {
		target, exists := l.Layout.Containers[c.service()]
		if !exists || !c.belongsTo(l.project) {
			continue
		}
		for _, m := range c.Mounts {
			from, isDeclared := target.Mounts[filepath.Clean(m.Destination)]
			if !isDeclared {
				from = anonymousVolume(l.Layout.DataRoot, l.name, c, m, target.Service)
			}
			to := resolve(cmp.Or(h.volumes[m.Name].Mountpoint, m.Source))
			isData := slices.ContainsFunc(l.Data, func(d api.DepartingData) bool { return d.Path == from.Path })
			_, absent := os.Lstat(from.Path)
			switch {
			case absent != nil || isSameFile(from.Path, to) || m.isDockerSocket():
			case !isData:
				differences = append(differences, fmt.Sprintf("service %s uses %s, but Docker would mount %s; make that a "+
					"link to it", c.service(), from.Path, m.Source))
			case m.Type == "bind" || h.volumes[m.Name].isDirectory():
				copies = append(copies, transfer{From: from.Path, To: to})
			}
		}
	}
	for _, d := range l.Data {
		isCopied := slices.ContainsFunc(copies, func(t transfer) bool { return data.IsWithin(d.Path, t.From) })
		isInPlace := slices.ContainsFunc(h.containers, func(c container) bool {
			return c.belongsTo(l.project) && slices.ContainsFunc(c.Mounts, func(m mount) bool { return isSameFile(m.Source, d.Path) })
		})
		if !isCopied && !isInPlace {
			differences = append(differences, fmt.Sprintf("no container mounts %s, which stays in %s", l.describeData(d), d.Path))
		}
	}
	return copies, differences
}

// checkDestinations fails if setting a destination aside would take away more than stale data.
func (e *Ejection) checkDestinations(copies []transfer) error {
	inUse := []string{e.dataRoot}
	for _, l := range e.leaving {
		inUse = append(append(inUse, l.dir), shapeOf(l.Layout).Paths...)
	}
	for _, t := range copies {
		if i := slices.IndexFunc(inUse, func(name string) bool { return data.IsWithin(resolve(name), t.To) }); i >= 0 {
			return fmt.Errorf("cannot replace %s, because it contains %s; keep the data in separate directories", t.To, inUse[i])
		}
		for _, c := range e.host.containers {
			isWithinCopy := func(m mount) bool { return m.Source != "" && data.IsWithin(resolve(m.Source), t.To) }
			if c.State.Running && slices.ContainsFunc(c.Mounts, isWithinCopy) {
				return fmt.Errorf("container %s uses %s, which would be replaced; stop it first", c.name(), t.To)
			}
		}
	}
	return nil
}

// inCreationOrder puts each project after those that declare its external networks and volumes.
func inCreationOrder(all []*leaving) (ordered []*leaving) {
	seen := map[*leaving]bool{}
	var visit func(l *leaving)
	visit = func(l *leaving) {
		if seen[l] {
			return
		}
		seen[l] = true
		for _, other := range all {
			if l.model.Networks.needs(other.model.Networks) || l.model.Volumes.needs(other.model.Volumes) {
				visit(other)
			}
		}
		ordered = append(ordered, l)
	}
	for _, l := range all {
		visit(l)
	}
	return ordered
}

// createExternals creates the external networks and volumes that Docker lacks, because gitopsd had them.
func (e *Ejection) createExternals(ctx context.Context, l *leaving) error {
	for kind, resources := range map[string]composeResources{"network": l.model.Networks, "volume": l.model.Volumes} {
		for _, r := range resources {
			if !r.External || e.docker.run(ctx, queryTimeout, nil, kind, "inspect", "--", r.Name) == nil {
				continue
			}
			args := []string{kind, "create"}
			if kind == "network" {
				if l.Layout.Networks[r.Name].Macvlan != nil {
					return fmt.Errorf("project %s needs the macvlan network %s; create it in Docker", l.project, r.Name)
				}
				n := e.declaredNetworks()[r.Name] // a subnet that gitopsd has assigned is still in use
				args = appendFlags(appendFlags(args, "--subnet", n.Subnet), "--gateway", n.Gateway)
			}
			if err := e.docker.run(ctx, queryTimeout, nil, append(args, "--", r.Name)...); err != nil {
				return err
			}
		}
	}
	return nil
}

// findReleasedNetworks returns the networks of these stacks that an adoption has removed from Docker.
func (e *Ejection) findReleasedNetworks() (found []network) {
	declared := e.declaredNetworks()
	for _, j := range e.journals {
		for _, n := range j.Networks {
			isFound := slices.ContainsFunc(found, func(other network) bool { return other.Name == n.Name })
			isNeeded := slices.ContainsFunc(slices.Collect(maps.Values(declared)), func(d manifest.Network) bool {
				return n.overlaps(d.Subnet) || n.overlaps(d.Subnet6)
			})
			if isNeeded && !isFound {
				found = append(found, n)
			}
		}
	}
	return found
}

// declaredNetworks returns the networks as the stacks' own files have them.
func (e *Ejection) declaredNetworks() map[string]manifest.Network {
	out := map[string]manifest.Network{}
	for _, l := range e.leaving {
		for _, n := range l.inputs.Stack.Networks {
			if !n.External {
				out[n.Name] = n
			}
		}
	}
	return out
}

// freeFixedSubnets has the node remove the bridges whose subnets Docker needs, and waits for that.
func (e *Ejection) freeFixedSubnets(ctx context.Context) error {
	if err := e.releaseSubnets(ctx, e.Projects); err != nil {
		return err
	}
	for name, declared := range e.declaredNetworks() {
		n := network{Name: name}
		n.IPAM.Config = []pool{{Subnet: declared.Subnet}, {Subnet: declared.Subnet6}}
		if _, isInDocker := e.host.networks[name]; isInDocker || declared.Macvlan != nil {
			continue
		}
		if err := awaitFreeAddress(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// removeFixedSubnets removes Docker's networks whose subnets the stacks need again.
func (e *Ejection) removeFixedSubnets(ctx context.Context) error {
	if !slices.ContainsFunc(e.leaving, (*leaving).hasFixedSubnet) {
		return nil
	}
	h, err := e.docker.snapshot(ctx)
	if err != nil {
		return err
	}
	networks, err := h.networksToRelease(e.declaredNetworks(), nil)
	for _, n := range networks {
		removeErr := e.docker.run(ctx, queryTimeout, nil, "network", "rm", "--", n.Name)
		err = errors.Join(err, removeErr)
	}
	return err
}

// restoreRestartPolicies reverts what the adoption did to the containers that Compose has kept.
func (e *Ejection) restoreRestartPolicies(ctx context.Context) {
	for _, c := range e.host.containers {
		i := slices.IndexFunc(e.journals, func(j *journal) bool { return j.Restart[c.ID] != "" })
		if i < 0 || !c.belongsTo(e.dockerProjects()...) {
			continue
		}
		flag := "--restart=" + e.journals[i].Restart[c.ID]
		if err := e.docker.run(ctx, queryTimeout, nil, "update", flag, c.ID); err != nil {
			e.Logf("warning: run `docker update %s %s`, or it will not restart: %v", flag, c.name(), err)
		}
	}
}
