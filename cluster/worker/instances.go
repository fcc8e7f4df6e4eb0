package worker

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

// This file finds the addresses that templates list, and publishes dynamic ports.

// instancesFor returns the tasks behind each name that a task's templates use, or nil if they use none. A name is
// that of a frontend in the same source, or else of a service of the stack.
func (w *Worker) instancesFor(view *state.View, a *converge.Assignment) (out map[string][]filetemplate.Instance) {
	for i := range a.Spec.Containers {
		for _, t := range a.Spec.Containers[i].Templates {
			for _, name := range t.Services {
				if out == nil {
					out = map[string][]filetemplate.Instance{}
				}
				out[name] = w.findInstances(view, a, name)
			}
		}
	}
	return out
}

// frontendIndex has the keys of the services behind each discovery name, at one log index.
type frontendIndex struct {
	index    uint64
	services map[sourceName][]string
}

type sourceName struct{ source, name string }

// find returns the services of a source that have a frontend. The result must not be modified.
func (x *frontendIndex) find(view *state.View, source, name string) []string {
	if x.index != view.Index {
		x.index, x.services = view.Index, map[sourceName][]string{}
		for stack, e := range view.Stacks.All() {
			for key, svc := range view.Services.Below(stack + "/") {
				if spec := view.Specs.Ref(svc.Value.Target); spec != nil {
					for _, f := range spec.Value.Service.Frontends {
						at := sourceName{e.Value.Source, f.Name}
						x.services[at] = slices.Compact(append(x.services[at], key))
					}
				}
			}
		}
	}
	return x.services[sourceName{source, name}]
}

func (w *Worker) findInstances(view *state.View, a *converge.Assignment, name string) (out []filetemplate.Instance) {
	isNamed := func(f manifest.Frontend) bool { return f.Name == name+manifest.DiscoveryDomain }
	own, _ := view.Stacks.Get(a.Stack)
	keys := w.frontends.find(view, own.Value.Source, name+manifest.DiscoveryDomain)
	if keys == nil {
		keys = []string{state.ServiceKey(a.Stack, name)}
	}
	for _, key := range keys {
		tasks := endpoints.Find(view, endpoints.Observer{Node: w.cfg.Node, Reports: w.lastReports}, key).Tasks
		if key == a.Key() { // peers need each other to become ready, and a restart must not change the list
			tasks = reach.HeadlessTasks(manifest.Frontend{NotReady: true}, tasks)
		} else {
			tasks = endpoints.Ready(tasks)
		}
		for _, t := range tasks {
			if instance := describeInstance(view, &a.Spec, t, portOf(t.Manifest, isNamed)); instance.Address != "" {
				instance.Name = name
				out = append(out, instance)
			}
		}
	}
	return out
}

// portOf returns the port of a service's frontend, or else its first named, dynamic or published port.
func portOf(spec *manifest.Service, isNamed func(manifest.Frontend) bool) manifest.FrontendPort {
	switch i := slices.IndexFunc(spec.Frontends, isNamed); {
	case i >= 0 && len(spec.Frontends[i].Ports) > 0:
		return spec.Frontends[i].Ports[0]
	case len(spec.SRV) > 0:
		return manifest.FrontendPort{Target: spec.SRV[slices.Sorted(maps.Keys(spec.SRV))[0]].First}
	case len(spec.DynamicPorts) > 0:
		return manifest.FrontendPort{Name: spec.DynamicPorts[0].Name, Target: spec.DynamicPorts[0].Target}
	case len(spec.Ports) > 0:
		return manifest.FrontendPort{Target: spec.Ports[0].Target}
	}
	return manifest.FrontendPort{}
}

// describeInstance returns where a client reaches a task: on a network that they share, or else at the task's node.
func describeInstance(view *state.View, client *manifest.Service, t endpoints.Task, port manifest.FrontendPort) filetemplate.Instance {
	node, _ := view.Nodes.Get(t.Node)
	out := filetemplate.Instance{ID: t.ID, Node: node.Value.Name, Port: int(cmp.Or(port.Target, t.Ports[port.Name]))}
	for _, at := range client.Networks {
		if out.Address = t.Addrs[at.Network]; out.Address != "" {
			return out
		}
	}
	published := t.Ports[port.Name]
	if i := slices.IndexFunc(t.Manifest.Ports, func(p manifest.Port) bool { return p.Target == port.Target }); i >= 0 {
		published = cmp.Or(published, t.Manifest.Ports[i].Published)
	}
	if published != 0 || t.Manifest.NetworkMode == "host" {
		out.Address, out.Port = cmp.Or(node.Value.Addr, "127.0.0.1"), cmp.Or(int(published), out.Port)
	}
	return out
}
