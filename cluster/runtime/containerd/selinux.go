package containerd

import (
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/opencontainers/selinux/go-selinux"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// sharedFileLabel is the label of files that any container may use.
const sharedFileLabel = "system_u:object_r:container_file_t:s0"

// relabel labels the sources of mounts with the option z or Z, on a host with SELinux.
func (h host) relabel(c *runtime.ContainerSpec) error {
	for _, m := range c.Mounts {
		label := sharedFileLabel
		if slices.Contains(m.Options, "Z") {
			label += ":" + categories(c.Service)
		} else if !slices.Contains(m.Options, "z") {
			continue
		}
		if !h.selinux || m.Type != "bind" || m.From != nil {
			continue
		}
		// The library refuses system directories such as /usr and /home.
		if err := selinux.Chcon(m.Source, label, true); err != nil {
			return fmt.Errorf("mount %s: set the SELinux label: %w; remove the option z or Z", m.Target, err)
		}
	}
	return nil
}

// categories returns two distinct MCS categories. They depend only on the service, so that its old and new tasks
// agree on the label.
func categories(service string) string {
	const count = 1024
	hash := fnv.New32a()
	hash.Write([]byte(service))
	first := hash.Sum32() % count
	second := (first + 1 + hash.Sum32()/count%(count-1)) % count
	return fmt.Sprintf("c%d,c%d", min(first, second), max(first, second))
}
