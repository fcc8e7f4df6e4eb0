package containerd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// joinNamespaces points the PID and IPC namespaces at those of other containers.
func (r *Runtime) joinNamespaces(ctx context.Context, c *runtime.ContainerSpec, s *specs.Spec) error {
	owners := map[specs.LinuxNamespaceType]string{specs.PIDNamespace: c.PIDFrom, specs.IPCNamespace: c.IPCFrom}
	for i, ns := range s.Linux.Namespaces {
		id := owners[ns.Type]
		if id == "" {
			continue
		}
		now, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
		if err != nil || now.Process.Status == tasktypes.Status_STOPPED {
			return withKind(runtime.ErrUnavailable, "join the %s namespace: container %s is not running", ns.Type, id)
		}
		s.Linux.Namespaces[i].Path = fmt.Sprintf("/proc/%d/ns/%s", now.Process.Pid, ns.Type)
	}
	return nil
}

// injectCDI applies the edits of CDI devices. The specs are read each time, so a driver update needs
// no restart.
func injectCDI(s *specs.Spec, dirs, devices []string) error {
	if len(devices) == 0 {
		return nil
	}
	if len(dirs) == 0 {
		dirs = cdi.DefaultSpecDirs
	}
	cache, err := cdi.NewCache(cdi.WithSpecDirs(dirs...), cdi.WithAutoRefresh(false))
	if err != nil {
		return fmt.Errorf("read the CDI specs: %w", err)
	}
	unknown, err := cache.InjectDevices(s, devices...)
	if len(unknown) == 0 {
		return err
	}
	where := strings.Join(dirs, ", ")
	if invalid := slices.Sorted(maps.Keys(cache.GetErrors())); len(invalid) > 0 {
		where += " (invalid: " + strings.Join(invalid, ", ") + ")"
	}
	return fmt.Errorf("no CDI spec in %s defines %s; generate one, for example with `nvidia-ctk cdi generate`, "+
		"or add a placement constraint for a node that has the device", where, strings.Join(unknown, ", "))
}
