package manifest

import "slices"

// CanStartFirst reports whether a new task of the service can run beside the one that it replaces, without sharing
// anything that may allow only one user, and without waiting for capacity that the old one holds.
func (s *Stack) CanStartFirst(service *Service) bool {
	plain := *service
	plain.Canary, plain.BlueGreen = nil, nil
	hasHostPort := slices.ContainsFunc(service.Ports, func(p Port) bool { return p.Mode == "host" && p.Published != 0 })
	hasMAC := slices.ContainsFunc(service.Networks, func(a Attachment) bool { return a.MAC != "" })
	isLimited := service.Placement.MaxPerNode > 0 || s.Quota.Tasks > 0
	isSingle := service.Single() || s.standbyOwner(service) != nil
	if len(s.Obstacles(&plain)) > 0 || isSingle || hasHostPort || hasMAC || isLimited || service.HasPreStart() {
		return false
	}
	// Obstacles allows shared storage and work copies, which a database cannot open twice either.
	isWritable := func(m Mount) bool { return s.KindOfMount(m).Has(GuardOverlap) && !m.ReadOnly && !service.ShareData }
	for i := range service.Containers {
		c := &service.Containers[i]
		reserves := c.Resources.ReserveMemory > 0 || c.Resources.ReserveCPU > 0 || len(c.Resources.Generic) > 0
		if reserves || len(c.Devices)+len(c.CDIDevices) > 0 || slices.ContainsFunc(c.Mounts, isWritable) {
			return false
		}
	}
	return true
}
