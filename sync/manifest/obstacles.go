package manifest

import (
	"cmp"
	"fmt"
	"slices"
)

// Obstacle is why a service cannot run two versions side by side for long. Out is the fix.
type Obstacle struct {
	Why, Out string
	Step     int // the canary step, from 1; 0 = the whole rollout
}

// Obstacles returns what prevents a canary or blue-green rollout of the service.
func (s *Stack) Obstacles(service *Service) []Obstacle {
	if service.Job() {
		return []Obstacle{{Why: "a job has no old tasks that keep running during a rollout", Out: "remove rollout"}}
	}
	out := service.trafficObstacles()
	if service.NetworkMode == "host" {
		out = append(out, Obstacle{
			Why: "with network_mode: host, old and new tasks would conflict over host ports",
			Out: "remove rollout, and use update_config",
		})
	}
	if service.BlueGreen != nil && service.Single() {
		out = append(out, Obstacle{
			Why: "blueGreen needs two tasks per slot, which exclusive, " +
				"stateful and fixed-address services do not allow",
			Out: "remove rollout, and use update_config",
		})
	}
	// A canary of a global service replaces the only task of a node, so the port is never shared.
	if (service.BlueGreen != nil || service.Mode != Global) &&
		slices.ContainsFunc(service.Ports, func(p Port) bool { return p.Mode == "host" && p.Published != 0 }) {
		out = append(out,
			Obstacle{Why: "old and new tasks cannot share a port with mode: host", Out: "remove mode or rollout"})
	}
	for i := range service.Containers {
		for _, m := range service.Containers[i].Mounts {
			perTask := service.Stateful && m.Kind == MountAnonymous
			if s.IsLocalData(m) && !perTask && !service.ShareData {
				out = append(out,
					Obstacle{
						Why: cmp.Or(m.Source, m.Target) + " is local data that both versions would write to",
						Out: "remove rollout, or set x-gitops shareData: true if that is safe",
					})
			}
		}
	}
	if step := service.firstIncomparableStep(); step > 0 {
		out = append(out,
			Obstacle{
				fmt.Sprintf("canary step %d compares against stable tasks, but none remain by then", step),
				"compare against a number, add replicas, or lower the previous step", step,
			})
	}
	return out
}

// trafficObstacles reports an analysis of traffic that the new tasks would never receive.
func (s *Service) trafficObstacles() []Obstacle {
	isTraffic := func(m Metric) bool { return m.Traffic != "" }
	if s.BlueGreen != nil && slices.ContainsFunc(s.BlueGreen.Analysis, isTraffic) {
		return []Obstacle{{Why: "blueGreen tasks receive no traffic to analyze", Out: "use a canary or an http check"}}
	}
	for i, step := range s.Canary {
		if len(s.Routes) == 0 && slices.ContainsFunc(step.Analysis, isTraffic) {
			return []Obstacle{{"traffic is measured only on routes", "add a route, which may be internal", i + 1}}
		}
	}
	return nil
}

// firstIncomparableStep returns the first canary step, from 1, that measures stable tasks when none remain, or 0.
func (s *Service) firstIncomparableStep() int {
	total := s.maxTasks()
	if s.Mode == Global {
		total = 1e6 // the number of nodes is unknown, so only a step to all of them leaves no stable task
	}
	if s.AddsCanaryTask() {
		total++
	}
	if total == 0 || s.Partition > 0 { // a partition keeps stable tasks
		return 0
	}
	fresh := 0
	for i, c := range s.Canary {
		if c.Weight > 0 || c.Replicas > 0 {
			fresh = c.NewTasks(total)
		}
		if fresh >= total && slices.ContainsFunc(c.Analysis, func(m Metric) bool { return m.Relative() }) {
			return i + 1
		}
	}
	return 0
}

// maxTasks returns how many tasks a replicated service has, or can be scaled to.
func (s *Service) maxTasks() int {
	if s.Autoscale == nil {
		return s.Replicas
	}
	_, most := s.Autoscale.Bounds()
	return most
}
