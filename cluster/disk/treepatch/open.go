package treepatch

import (
	"bytes"
	"fmt"
	"os"

	"github.com/gitopsd/gitopsd/cluster/disk/openfiles"
)

// CheckClosed returns an error if another process has open or has mapped one of some files of the live tree.
func (p *Patch) CheckClosed(paths []string) error {
	files := map[openfiles.Inode]bool{}
	numbers := map[uint64]bool{}
	for _, name := range paths {
		if e, err := lookUp(p.Live, name, true); err == nil && e.kind() != 0 && !e.isDir() {
			files[openfiles.Inode{Device: e.Dev, Number: e.Ino}] = true
			numbers[e.Ino] = true
		}
	}
	if len(files) == 0 {
		return nil
	}
	user := 0
	err := openfiles.Each(func(number uint64, _ bool) bool { return numbers[number] }, func(use openfiles.Use) {
		if user == 0 && files[use.Inode] {
			user = use.PID
		}
	})
	if user == 0 {
		return err
	}
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", user)) // it may have exited
	return fmt.Errorf("a file has changed, and process %d (%q) has it open", user, bytes.TrimSpace(command))
}
