package console

import (
	"bytes"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
)

const (
	chunkSize = 32 << 10
	// tailSize is how much of the output from before a disconnect is logged. The client may not have received it.
	tailSize = 256 << 10
	// drainTime bounds the wait for output after the exit, in case a child keeps it open. Waiting for the client does
	// not count.
	drainTime = 5 * time.Second
	// drainSize holds what the runtime has buffered, so that a slow client gets it after the container is removed.
	drainSize = 1 << 20
)

var streams = []tasklog.Stream{tasklog.Stdout, tasklog.Stderr}

type chunk struct {
	stream tasklog.Stream
	at     time.Time
	data   []byte
}

// output sends both streams of a process to its client, and later to its log.
type output struct {
	dir        string
	isDraining atomic.Bool

	mu        sync.Mutex
	tail      []chunk
	tailBytes int
	log       *tasklog.Writer // nil while the client is connected
	lines     map[tasklog.Stream]*tasklog.Splitter
}

func (o *output) copy(pipe *os.File, stream tasklog.Stream, client io.Writer) {
	buf := make([]byte, chunkSize)
	patience := drainTime
	for {
		began := time.Now()
		isDraining := o.isDraining.Load()
		if isDraining {
			_ = pipe.SetReadDeadline(began.Add(patience)) // the read reports a closed pipe
		}
		n, err := pipe.Read(buf)
		if err != nil {
			return
		}
		if isDraining {
			patience -= time.Since(began)
		}
		if isLogged := o.record(chunk{stream, time.Now(), buf[:n]}); isLogged {
			continue
		}
		if _, err := client.Write(buf[:n]); err != nil {
			o.switchToLog()
		}
	}
}

// drain lets the copies end.
func (o *output) drain(pipes []*os.File) {
	o.isDraining.Store(true)
	for _, pipe := range pipes {
		_ = pipe.SetReadDeadline(time.Now().Add(drainTime))
		if conn, err := pipe.SyscallConn(); err == nil {
			_ = conn.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, drainSize) })
		}
	}
}

// record adds a chunk to the log, or else to the tail.
func (o *output) record(c chunk) (isLogged bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.log != nil {
		o.write(c)
		return true
	}
	c.data = bytes.Clone(c.data)
	o.tail = append(o.tail, c)
	for o.tailBytes += len(c.data); o.tailBytes > tailSize; o.tail = o.tail[1:] {
		o.tailBytes -= len(o.tail[0].data)
	}
	return false
}

func (o *output) write(c chunk) {
	lines := o.lines[c.stream]
	for len(c.data) > 0 {
		n := copy(lines.Space(), c.data)
		lines.Take(c.at, n)
		c.data = c.data[n:]
	}
	o.log.Flush()
}

func (o *output) switchToLog() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.log != nil {
		return
	}
	o.log = tasklog.Append(o.dir)
	o.lines = map[tasklog.Stream]*tasklog.Splitter{}
	for _, stream := range streams {
		o.lines[stream] = tasklog.NewSplitter(o.log, stream)
	}
	for _, c := range o.tail {
		o.write(c)
	}
	o.tail = nil
}

// note adds a line of our own, and reports whether there is a log. The copies must have ended.
func (o *output) note(text string) bool {
	if o.log == nil {
		return false
	}
	o.endLines()
	o.write(chunk{tasklog.Stderr, time.Now(), []byte("gitopsd: " + text + "\n")})
	return true
}

func (o *output) endLines() {
	for _, lines := range o.lines {
		lines.End(time.Now())
	}
}

func (o *output) close() {
	if o.log != nil {
		o.endLines()
		_ = o.log.Close() // the log itself counts lost lines
	}
}
