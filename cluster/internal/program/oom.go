package program

import (
	"fmt"
	"os"
)

// Unprotect gives a child process the ordinary OOM score instead of the agent's, so that the kernel does not kill
// containers in its place.
func Unprotect(pid int) {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("0"), 0) // it may have exited
}
