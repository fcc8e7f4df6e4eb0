package volume

import (
	"os"

	"github.com/moby/sys/mountinfo"
)

// readMounts returns the mounts of the process. mountinfo.GetMounts would return those of the calling thread, which may
// have a namespace of its own.
func readMounts() ([]*mountinfo.Info, error) {
	table, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	defer table.Close()
	return mountinfo.GetMountsFromReader(table, nil)
}
