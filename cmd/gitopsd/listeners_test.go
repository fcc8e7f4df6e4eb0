package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

func TestOnlyAnExistingNodeStartsWithoutAListener(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	d := &daemon{opts: &options{dataDir: t.TempDir(), runDir: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	listen := d.listenerFor(t.Context(), "--metrics")
	if _, err := listen(busy.Addr().String()); err == nil {
		t.Error("a first start accepts a busy port")
	}
	if err := os.WriteFile(filepath.Join(d.opts.dataDir, "node-id"), []byte("n-1"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, invalid := range []string{"nowhere", "127.0.0.1:99999", "127.0.0.1:no-such-port"} {
		if _, err := listen(invalid); err == nil {
			t.Errorf("%s is accepted", invalid)
		}
	}
	late, err := listen(busy.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	d.recordListenFault()
	if err := d.opts.checkListeners(); err == nil || !strings.Contains(err.Error(), "--metrics") {
		t.Errorf("install would end with %v", err)
	}
	late.Close()
	if _, err := late.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
	(&daemon{opts: d.opts}).recordListenFault()
	if err := d.opts.checkListeners(); err != nil {
		t.Errorf("install would report the previous start: %v", err)
	}
}

func TestAPartThatHangsDoesNotPreventARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errAddressChanged)
		if err := awaitExit(ctx, make(chan error), slog.New(slog.DiscardHandler)); !errors.Is(err, errAddressChanged) {
			t.Errorf("got %v", err)
		}
	})
}
