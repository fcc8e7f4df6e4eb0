// Package fdstore keeps listening sockets open while the agent restarts.
//
// A container's bind mount refers to the inode of a Unix socket, which can never be bound again once
// its listener is closed. gitops-keeper therefore holds a duplicate of each listener. It accepts no
// connections on them: clients wait in the backlog until the next agent does.
//
// Each message is a name with at most one descriptor. The store first sends its contents and an end
// marker. After that, the agent sends a descriptor to store it, or a bare name to drop it.
package fdstore

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	endMarker = "."
	maxName   = 4096
	timeout   = 5 * time.Second
)

func address(dir string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unixpacket", Name: filepath.Join(dir, "store")}
}

// Serve runs the store in dir, which only root may enter, until ctx ends.
func Serve(ctx context.Context, dir string) error {
	addr := address(dir)
	_ = os.Remove(addr.Name) // left by a store that was killed
	l, err := net.ListenUnix(addr.Net, addr)
	if err != nil {
		return err
	}
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	files := map[string]*os.File{}
	defer closeAll(files)
	for {
		conn, err := l.AcceptUnix()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		(&Conn{conn}).serve(ctx, files)
	}
}

func closeAll(files map[string]*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// Conn is a connection between the agent and the store.
type Conn struct{ conn *net.UnixConn }

func (c *Conn) serve(ctx context.Context, files map[string]*os.File) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	for name, f := range files {
		if c.Put(name, f) != nil {
			return
		}
	}
	if c.send(endMarker, nil) != nil {
		return
	}
	for {
		name, f, err := c.receive()
		if err != nil {
			return
		}
		if old := files[name]; old != nil {
			old.Close()
			delete(files, name)
		}
		if f != nil {
			files[name] = f
		}
	}
}

// Dial connects to the store in dir and returns its contents. The caller must close the files.
func Dial(dir string) (*Conn, map[string]*os.File, error) {
	addr := address(dir)
	conn, err := net.DialUnix(addr.Net, nil, addr)
	if err != nil {
		return nil, nil, err
	}
	c, files := &Conn{conn}, map[string]*os.File{}
	_ = conn.SetReadDeadline(time.Now().Add(timeout)) // fails only on a closed connection
	for {
		name, f, err := c.receive()
		if err != nil {
			closeAll(files)
			return nil, nil, errors.Join(err, c.Close())
		}
		if f == nil {
			return c, files, conn.SetReadDeadline(time.Time{})
		}
		files[name] = f
	}
}

// Put stores a duplicate of a socket.
func (c *Conn) Put(name string, socket syscall.Conn) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) { sendErr = c.send(name, syscall.UnixRights(int(fd))) })
	return errors.Join(err, sendErr)
}

// Drop closes a stored socket.
func (c *Conn) Drop(name string) error { return c.send(name, nil) }

// Wait blocks until the store exits or the connection is closed.
func (c *Conn) Wait() { _, _ = io.Copy(io.Discard, c.conn) }

// Close closes the connection. The store keeps its contents.
func (c *Conn) Close() error { return c.conn.Close() }

func (c *Conn) send(name string, rights []byte) error {
	if err := c.conn.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	_, _, err := c.conn.WriteMsgUnix([]byte(name), rights, nil)
	return err
}

func (c *Conn) receive() (string, *os.File, error) {
	data, control := make([]byte, maxName), make([]byte, syscall.CmsgSpace(4))
	n, controlLen, _, _, err := c.conn.ReadMsgUnix(data, control)
	if err != nil {
		return "", nil, err
	}
	name := string(data[:n])
	messages, err := syscall.ParseSocketControlMessage(control[:controlLen])
	if err != nil || len(messages) == 0 {
		return name, nil, err
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return name, nil, err
	}
	return name, os.NewFile(uintptr(fds[0]), name), nil
}
