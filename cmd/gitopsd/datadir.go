package main

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"
)

// instanceLock is a file that all agents of the instance's name share, wherever their directories are. teardown removes it.
func (o *options) instanceLock() string { return "/run/gitopsd-" + o.instance + ".lock" }

// alone makes sure that one agent of the instance's name runs on the machine: links, rules and containers are named after it.
func (o *options) alone() (func(), error) {
	unlock, err := lock(o.instanceLock())
	if err != nil {
		return nil, fmt.Errorf("instance %s is already running; stop it, or use another --instance", o.instance)
	}
	return unlock, nil
}

// lock makes sure that one agent uses the data directory.
func lock(path string) (func(), error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("another gitopsd is using %s; stop it first, or change its settings with "+
			"`gitopsd install FLAGS`", filepath.Dir(path))
	}
	return func() { f.Close() }, nil
}

// identity reads an id from a file, or makes one and keeps it there.
func identity(path, prefix string) (string, error) {
	b, err := os.ReadFile(path)
	if id := strings.TrimSpace(string(b)); err == nil && id != "" {
		return id, nil
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("read the node ID: %w", err)
	}
	raw := make([]byte, 6)
	_, _ = rand.Read(raw)
	id := prefix + hex.EncodeToString(raw)
	if err := replaceFile(path, []byte(id+"\n")); err != nil {
		return "", fmt.Errorf("save the node ID: %w", err)
	}
	return id, nil
}

// count durably raises the number in a file by one, or to floor if that is more.
func count(path string, floor uint64) (uint64, error) {
	n := uint64(0)
	text, err := os.ReadFile(path)
	if err == nil {
		n, err = strconv.ParseUint(strings.TrimSpace(string(text)), 10, 63)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("read the start counter: %w; write a number above all earlier values to %s", err, path)
	}
	n = max(n+1, floor)
	text = []byte(strconv.FormatUint(n, 10) + "\n")
	if err := replaceFile(path, text); err != nil && overwriteFile(path, text) != nil {
		return 0, fmt.Errorf("update the start counter: %w", err)
	}
	return n, nil
}

// overwriteFile writes over a file that is no longer than the text, and so needs no room where it is as short as a number: on a full disk the agent has to start all the same. A
// crash leaves the old text or the new one, as both are in one sector.
func overwriteFile(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(text, 0)
	return errors.Join(err, f.Sync(), f.Close())
}

// replaceFile writes a file that only its owner reads. A crash leaves the old one or the new one, and the new one once it returned.
func replaceFile(path string, text []byte) error {
	err := renameio.WriteFile(path, text, 0o600, renameio.WithTempDir(filepath.Dir(path)),
		renameio.WithStaticPermissions(0o600))
	if err != nil {
		return err
	}
	d, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
