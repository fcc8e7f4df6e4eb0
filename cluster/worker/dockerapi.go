package worker

import (
	"cmp"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxExposedPorts limits the ports of one image in a report.
const maxExposedPorts = 64

// UseDockerAPI sets the API for mounts of docker.sock. Call it before [Worker.Run].
func (w *Worker) UseDockerAPI(api taskrun.DockerAPI) { w.host.DockerAPI = api }

// reportDockerFacts adds the start time and the images' ports and checks to the reports. They change only
// with a task's phase or health, so they cause no report of their own.
func (w *Worker) reportDockerFacts(view *state.View, assigned []converge.Assignment) {
	if view.Format < state.RecordsFormat {
		return
	}
	for i := range assigned {
		a := &assigned[i]
		report := w.lastReports[a.ID]
		report.StartedUnix, report.Exposed = a.Last.StartedUnix, a.Last.Exposed
		isKnown := a.Last.Running() && a.Last.Attempt == report.Attempt && a.Last.StartedUnix != 0
		if report.Running() && !isKnown {
			main := w.containersByID[taskrun.ContainerID(a.ID, a.Service, a.Service, report.Attempt)]
			report.StartedUnix, report.Exposed = max(main.StartedAt.Unix(), 0), w.imagePorts(a.ID)
		}
		isPrepared := report.Phase == state.PhaseCreated || report.Phase == state.PhaseWaiting
		if isPrepared && report.Exposed == nil { // Traefik is shown a successor before its start
			report.Exposed = w.imagePorts(a.ID)
		}
		if report.Running() && report.Health == state.HealthHealthy {
			report.PassesImageCheck = w.memoryOf(a.ID).images[a.Spec.Main().Name].Config.Health != nil
		}
		w.lastReports[a.ID] = report
	}
}

func (w *Worker) imagePorts(task string) (byContainer map[string][]string) {
	for name, img := range w.memoryOf(task).images {
		if ports := img.Config.Ports; len(ports) > 0 {
			if byContainer == nil {
				byContainer = map[string][]string{}
			}
			byContainer[name] = ports[:min(len(ports), maxExposedPorts)]
		}
	}
	return byContainer
}

// Hostname returns the host name of a task on any node.
func Hostname(task *state.Task, spec *manifest.Service, node *state.Node) string {
	if spec.Hostname == "" && spec.NetworkMode == "host" {
		return cmp.Or(node.Hostname, node.Name)
	}
	j := taskrun.Job{Host: taskrun.NewHost(taskrun.Config{Node: task.Node}), Node: *node}
	j.Task.Task, j.Task.Spec = *task, *spec
	return j.Hostname()
}
