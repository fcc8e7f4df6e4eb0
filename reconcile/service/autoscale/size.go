package autoscale

import (
	"cmp"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Used is the resource usage of a container over a period. CPU and Memory are 95th percentiles.
type Used struct {
	CPU        manifest.CPU   `json:"cpu"`
	CPUPeak    manifest.CPU   `json:"cpuPeak"`
	Memory     manifest.Bytes `json:"memory"`
	MemoryPeak manifest.Bytes `json:"memoryPeak"`
}

// Most returns the maximum of each field.
func (u Used) Most(o Used) Used {
	return Used{
		CPU:        max(u.CPU, o.CPU),
		CPUPeak:    max(u.CPUPeak, o.CPUPeak),
		Memory:     max(u.Memory, o.Memory),
		MemoryPeak: max(u.MemoryPeak, o.MemoryPeak),
	}
}

// Recommendations are rounded up to these steps.
const (
	cpuStep    = 1e7 // a hundredth of a core
	memoryStep = 16 << 20
)

// Size recommends reservations and limits; a zero field means that the current value is adequate.
// Reservations follow the 95th percentile and limits the peak, each with the 15% margin of the
// Kubernetes VerticalPodAutoscaler. Size never introduces a CPU limit, which would only throttle.
func Size(u Used, has manifest.Resources) manifest.Resources {
	var out manifest.Resources
	reserve, limit := sizePair(int64(u.CPU), int64(u.CPUPeak), int64(has.ReserveCPU), int64(has.CPU),
		cpuStep, has.CPU > 0)
	out.ReserveCPU, out.CPU = manifest.CPU(reserve), manifest.CPU(limit)
	reserve, limit = sizePair(int64(u.Memory), int64(u.MemoryPeak), int64(has.ReserveMemory), int64(has.Memory),
		memoryStep, true)
	out.ReserveMemory, out.Memory = manifest.Bytes(reserve), manifest.Bytes(limit)
	return out
}

// sizePair sizes a reservation and its limit, keeping the limit at or above the reservation.
func sizePair(used, peak, reserves, limited, step int64, setLimit bool) (reserve, limit int64) {
	reserve = resize(used, reserves, step)
	if !setLimit {
		return reserve, 0
	}
	limit = resize(peak, limited, step)
	if cmp.Or(reserve, reserves) > cmp.Or(limit, limited) {
		reserve, limit = withMargin(used, step), withMargin(peak, step)
	}
	return reserve, limit
}

// resize returns the usage plus margin, or 0 if the current value is within -10% to +50% of that.
func resize(used, has, step int64) int64 {
	fits := withMargin(used, step)
	if has*10 >= fits*9 && has*2 <= fits*3 {
		return 0
	}
	return fits
}

func withMargin(used, step int64) int64 { return (used*115/100/step + 1) * step }
