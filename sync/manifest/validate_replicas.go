package manifest

import "slices"

// This file notes valid settings that treat the replicas of a service differently than its author may expect.

// noteQuotaBelowMax reports an autoscaler that cannot reach its maximum, even while all other services are at their
// smallest. Jobs end and global services depend on the nodes, so neither counts.
func (v *validator) noteQuotaBelowMax(s *Service) {
	quota := v.stack.Quota
	if s.Autoscale == nil || quota == (Quota{}) {
		return
	}
	_, most := s.Autoscale.Bounds()
	fitting := int64(most)
	for kind, left := range [...]int64{int64(quota.Tasks), int64(quota.CPU), int64(quota.Memory)} {
		each := s.quotaUse()[kind]
		if left == 0 || each == 0 {
			continue
		}
		for i := range v.stack.Services {
			if other := &v.stack.Services[i]; other.Name != s.Name {
				left -= int64(other.fewestTasks()) * other.quotaUse()[kind]
			}
		}
		fitting = min(fitting, max(left, 0)/each)
	}
	if fitting < int64(most) {
		v.report("quota-below-max", s.Name, s.Name+".autoscale",
			"%s may scale to %d tasks, but the stack's quota leaves room for %d; raise the quota, or lower the maximum",
			s.Name, most, fitting)
		v.problems[len(v.problems)-1].Severity = Notice
	}
}

// quotaUse returns what one task takes of a quota's tasks, CPU and memory.
func (s *Service) quotaUse() [3]int64 {
	var cpu, memory int64
	for i := range s.Containers {
		cpu += int64(s.Containers[i].Resources.ReserveCPU)
		memory += int64(s.Containers[i].Resources.ReserveMemory)
	}
	return [3]int64{1, cpu, memory}
}

// fewestTasks returns how many tasks a service has at all times.
func (s *Service) fewestTasks() int {
	switch {
	case s.Mode != Replicated || s.Schedule != nil || s.Sleep != nil:
		return 0
	case s.Autoscale != nil:
		least, _ := s.Autoscale.Bounds()
		return least
	}
	return s.Replicas
}

// noteSharedPort reports a port without a host port, for which Docker Compose would choose one for each replica.
func (v *validator) noteSharedPort(s *Service) {
	at := slices.IndexFunc(s.Ports, func(p Port) bool { return p.Published == 0 })
	if hasReplicas := s.Replicas > 1 || s.Autoscale != nil; at >= 0 && hasReplicas && v.stack.Format == "" {
		v.report("port-of-replicas", s.Name, s.Name+".ports",
			"all replicas share one host port for port %d; to give each its own, use x-gitops: dynamicPorts", s.Ports[at].Target)
		v.problems[len(v.problems)-1].Severity = Notice
	}
}
