package ingress

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// The agent and the process exchange one request and one response on each control connection. A
// message is one byte that carries file descriptors, followed by JSON.

const (
	controlTimeout = 10 * time.Second
	maxMessage     = 64 << 20
	maxSockets     = 8
)

// Operations of a request. Every response describes the process.
const (
	opStatus    = "status"
	opStats     = "stats"
	opAwait     = "await"     // respond when the services for which requests wait differ from Awaited
	opShare     = "share"     // respond with the listeners
	opConfigure = "configure" // apply Table, add the attached listeners and close those not in Sockets
	opDrain     = "drain"     // apply Table, close all listeners and exit after the last connection
)

type message struct {
	Op       string   `json:",omitempty"`
	Table    *Table   `json:",omitempty"` // nil keeps the current one
	Sockets  []Socket `json:",omitempty"`
	Attached []Socket `json:",omitempty"` // one for each file descriptor
	Awaited  []string `json:",omitempty"`

	Error        string `json:",omitempty"`
	Build        string `json:",omitempty"`
	Level        int    `json:",omitempty"`
	Draining     bool   `json:",omitempty"`
	InternalPort uint16 `json:",omitempty"`
	Stats        Stats  `json:",omitzero"`

	UntrustedProxy string `json:",omitempty"`

	listeners listeners
}

type listeners map[Socket]*net.TCPListener

func (all listeners) close() {
	for _, l := range all {
		l.Close()
	}
}

// writeMessage sends copies of m.listeners, which must stay open during the call.
func writeMessage(c *net.UnixConn, m message) error {
	var fds []int
	for socket, l := range m.listeners {
		raw, err := l.SyscallConn() // unlike File.Fd, it never makes the shared socket blocking
		if err == nil {
			err = raw.Control(func(fd uintptr) { fds = append(fds, int(fd)) })
		}
		if err != nil {
			return err
		}
		m.Attached = append(m.Attached, socket)
	}
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if _, _, err := c.WriteMsgUnix([]byte{0}, unix.UnixRights(fds...), nil); err != nil {
		return err
	}
	_, err = c.Write(data)
	return err
}

// readMessage receives a message. The caller owns its listeners.
func readMessage(c *net.UnixConn) (m message, err error) {
	control := make([]byte, unix.CmsgSpace(4*maxSockets))
	_, n, _, _, err := c.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return m, err
	}
	var fds []int
	if parts, err := unix.ParseSocketControlMessage(control[:n]); err == nil && len(parts) > 0 {
		fds, _ = unix.ParseUnixRights(&parts[0]) // the count is checked below
	}
	err = json.NewDecoder(io.LimitReader(c, maxMessage)).Decode(&m)
	m.listeners = listeners{}
	for i, fd := range fds {
		file := os.NewFile(uintptr(fd), "listener")
		l, _ := net.FileListener(file)
		file.Close()
		isExpected := i < len(m.Attached) && slices.Index(m.Attached, m.Attached[i]) == i
		if tcp, ok := l.(*net.TCPListener); ok && isExpected {
			m.listeners[m.Attached[i]] = tcp
		} else if l != nil {
			l.Close()
		}
	}
	if err == nil && len(m.listeners) != len(m.Attached) {
		err = errors.New("a listening socket is missing from the message")
	}
	if err != nil {
		m.listeners.close()
	}
	return m, err
}
