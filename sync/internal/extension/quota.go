package extension

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Quota limits the resources of a stack. An omitted field is unlimited.
type Quota struct {
	Tasks  int             `yaml:"tasks" min:"1" max:"100000" doc:"Number of tasks."`
	CPUs   yamlfile.Scalar `yaml:"cpus" doc:"Total reserved CPUs, such as 4 or 0.5."`
	Memory string          `yaml:"memory" doc:"Total reserved memory, such as 8g."`
}

// Parse validates the quota and converts it. The receiver may be nil.
func (q *Quota) Parse() (manifest.Quota, error) {
	if q == nil {
		return manifest.Quota{}, nil
	}
	out := manifest.Quota{Tasks: q.Tasks}
	var err error
	if out.Memory, err = bytesize.Parse(q.Memory); err != nil {
		return out, fmt.Errorf("quota.memory: %w", err)
	}
	if q.CPUs != "" {
		if out.CPU, err = manifest.ParseCPU(string(q.CPUs)); err != nil || out.CPU <= 0 {
			return out, fmt.Errorf("quota.cpus is %q; use a number of CPUs such as 4 or 0.5", q.CPUs)
		}
	}
	return out, nil
}

// noteUncountedServices reports the services that a quota does not limit, because they reserve nothing that it
// counts.
func (c *Converter) noteUncountedServices() {
	for i := range c.Out.Services {
		s, what := &c.Out.Services[i], []string{}
		reserves := func(of func(r *manifest.Resources) bool) bool {
			return slices.ContainsFunc(s.Containers, func(k manifest.Container) bool { return of(&k.Resources) })
		}
		if c.Out.Quota.CPU > 0 && !reserves(func(r *manifest.Resources) bool { return r.ReserveCPU > 0 }) {
			what = append(what, "cpus")
		}
		if c.Out.Quota.Memory > 0 && !reserves(func(r *manifest.Resources) bool { return r.ReserveMemory > 0 }) {
			what = append(what, "memory")
		}
		advice := "set deploy.resources.reservations"
		if _, isConverted := s.Workload(); isConverted {
			advice = "request some for its containers"
		}
		if len(what) > 0 {
			c.Notice(s.Name, "deploy.resources",
				"the %s quota does not count this service, which reserves none; %s", strings.Join(what, " and "), advice)
		}
	}
}
