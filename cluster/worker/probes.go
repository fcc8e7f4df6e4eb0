package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxProbeBody limits how much of a probe's response or a check's output is read.
const maxProbeBody = 4096

// newProber returns the function that runs a check once.
func (w *Worker) newProber(a *converge.Assignment, id string, spec manifest.Health, probe *manifest.Probe,
	shell []string,
) func(context.Context) error {
	if probe == nil {
		command := spec.Test[1:]
		if spec.Test[0] == "CMD-SHELL" {
			if len(shell) == 0 {
				shell = []string{"/bin/sh", "-c"}
			}
			command = slices.Concat(shell, command)
		}
		return func(ctx context.Context) error { return w.checkExec(ctx, a, id, command, spec) }
	}
	host := "127.0.0.1"
	if addr := probeAddr(a); addr.IsValid() {
		host = addr.String()
	}
	at := net.JoinHostPort(host, fmt.Sprint(probe.Port))
	if probe.HTTP == "" {
		return func(ctx context.Context) error { return probeTCP(ctx, at) }
	}
	return func(ctx context.Context) error { return probeHTTP(ctx, "http://"+at+probe.HTTP) }
}

func probeAddr(a *converge.Assignment) netip.Addr {
	for _, at := range a.Spec.Networks {
		if addr, err := netip.ParseAddr(a.Addrs[at.Network]); err == nil {
			return addr
		}
	}
	return netip.Addr{}
}

func (w *Worker) checkExec(
	ctx context.Context, a *converge.Assignment, id string, command []string, spec manifest.Health,
) error {
	var out outputTail
	timeout := spec.Timeout.Std()
	code, err := w.execSealed(ctx, a, id, ExecRequest{
		Command: command, Stdout: &out, Stderr: &out, Timeout: timeout, Interval: spec.Interval.Std(),
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the health check timed out after %s", timeout)
	case errors.Is(err, ErrPermanent):
		return fmt.Errorf("%w; fix `healthcheck:`, or turn it off with `healthcheck: {disable: true}`", err)
	case err != nil:
		return err
	case code != 0:
		return fmt.Errorf("the health check exited with %d%s", code, out.lastLine())
	}
	return nil
}

// outputTail keeps the end of a command's output.
type outputTail struct {
	mu  sync.Mutex
	buf []byte
}

func (t *outputTail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - maxProbeBody; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

// lastLine returns the last line of the output as a suffix for a message, or "".
func (t *outputTail) lastLine() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := bytes.TrimSpace(t.buf)
	if i := bytes.LastIndexByte(b, '\n'); i >= 0 {
		b = b[i+1:]
	}
	if len(b) == 0 {
		return ""
	}
	return ": " + strings.ToValidUTF8(string(b[:min(len(b), 200)]), "?")
}

func probeTCP(ctx context.Context, at string) error {
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", at)
	if err != nil {
		return err
	}
	return c.Close()
}

// probeClient follows no redirects and keeps no connections, so each probe is one new request.
var probeClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, Proxy: nil},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func probeHTTP(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := probeClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProbeBody))
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("GET %s: status %s", url, resp.Status)
	}
	return nil
}
