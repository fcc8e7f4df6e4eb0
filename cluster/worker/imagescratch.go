package worker

import "github.com/gitopsd/gitopsd/cluster/worker/taskrun"

// This file finds the tasks that have written to a VOLUME of their image that is only scratch space.

// WrittenImageScratch maps each running task that has written to such a directory to its path in the container. It may
// be called from any goroutine.
func (w *Worker) WrittenImageScratch() map[string]string {
	paths := map[string]string{}
	for _, task := range w.host.RunningContainers() {
		if written := taskrun.WrittenScratch(w.host.TaskContent(task)); len(written) > 0 {
			paths[task] = written[0].Target
		}
	}
	return paths
}
