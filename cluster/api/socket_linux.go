package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// local identifies the caller on the server's Unix socket by its peer credentials. Only root may open the socket.
func (s *Server) local(c net.Conn) Caller {
	caller := Caller{Name: "unknown", From: s.cfg.Node, Role: RoleAdmin, isLocal: true}
	conn, ok := c.(*net.UnixConn)
	if !ok {
		return caller
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return caller
	}
	var cred *unix.Ucred
	ask := func(fd uintptr) { cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }
	if cerr := raw.Control(ask); cerr != nil || err != nil {
		return caller
	}
	id := strconv.FormatUint(uint64(cred.Uid), 10)
	caller.Name = "uid " + id
	if u, err := user.LookupId(id); err == nil {
		caller.Name = u.Username
	}
	return caller
}

// listen opens the socket. A lock file next to it distinguishes a running daemon from the stale socket of a killed one.
func listen(ctx context.Context, path string) (net.Listener, func(), error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, nil, err
	}
	lock, err := os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, nil, err
	}
	unlock := func() { _ = lock.Close() }
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		unlock()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, nil, errors.New("another gitopsd is using the socket; stop it, " +
				"or give this one its own socket and data directory")
		}
		return nil, nil, fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		unlock()
		return nil, nil, err
	case info.Mode()&fs.ModeSocket == 0:
		unlock()
		return nil, nil, errors.New("the path exists and is not a socket; remove it, or set another path")
	default:
		if err := os.Remove(path); err != nil {
			unlock()
			return nil, nil, fmt.Errorf("remove the stale socket: %w", err)
		}
	}
	// Set the mode before bind, so that other users can never open the socket.
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var set error
		if err := c.Control(func(fd uintptr) { set = unix.Fchmod(int(fd), 0o600) }); err != nil {
			return err
		}
		return set
	}}
	l, err := lc.Listen(ctx, "unix", path)
	if err != nil {
		unlock()
		return nil, nil, err
	}
	return l, unlock, nil
}
