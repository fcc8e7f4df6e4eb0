package containerd

import (
	"errors"
	"os"
	"time"

	"github.com/containerd/containerd/v2/pkg/cio"
	"golang.org/x/sys/unix"
)

// helperPipes are the FIFOs to and from a check helper. The agent uses them directly, because containerd's client would
// keep three goroutines and 100 KiB of buffers for each helper, and block a thread for each FIFO while it starts.
type helperPipes struct {
	fifos             *cio.FIFOSet
	requests, replies *os.File
}

// openHelperPipes creates the FIFOs in a new directory below dir. Each is open for both reading and writing, so
// neither the agent nor the shim waits for the other to open it. A read therefore never reports the end of the file.
func openHelperPipes(dir string) (*helperPipes, error) {
	fifos, err := cio.NewFIFOSetInDir(dir, checkHelperID, false)
	if err != nil {
		return nil, err
	}
	fifos.Stderr = os.DevNull // the shim of containerd 1.6 cannot do without one
	p := &helperPipes{fifos: fifos}
	if p.requests, err = createFIFO(fifos.Stdin); err == nil {
		p.replies, err = createFIFO(fifos.Stdout)
	}
	if err != nil {
		return nil, errors.Join(err, p.close())
	}
	return p, nil
}

func createFIFO(path string) (*os.File, error) {
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// attach is the [cio.Creator] of the helper's process.
func (p *helperPipes) attach(string) (cio.IO, error) { return cio.Load(p.fifos) }

// interrupt fails all pending and later reads and writes. The FIFOs stay open for a shim that is still starting.
func (p *helperPipes) interrupt() {
	_, _ = p.requests.SetDeadline(time.Now()), p.replies.SetDeadline(time.Now()) // they fail only after close
}

// close closes and removes the FIFOs.
func (p *helperPipes) close() error {
	_, _ = p.requests.Close(), p.replies.Close() // either may be nil, and nothing is buffered
	return p.fifos.Close()
}
