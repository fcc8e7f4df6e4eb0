package worker

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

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
	if len(probe.Exec) > 0 {
		return func(ctx context.Context) error { return w.checkExec(ctx, a, id, probe.Exec, spec) }
	}
	host := "127.0.0.1"
	if addr := reach.FirstAddr(a); addr.IsValid() {
		host = addr.String()
	}
	at := net.JoinHostPort(host, fmt.Sprint(cmp.Or(probe.Port, a.Ports[probe.PortName])))
	switch {
	case probe.GRPC != nil:
		return func(ctx context.Context) error { return probeGRPC(ctx, at, *probe.GRPC) }
	case probe.HTTP == "":
		return func(ctx context.Context) error { return taskrun.ProbeTCP(ctx, at) }
	case probe.HTTPS:
		return func(ctx context.Context) error { return probeHTTP(ctx, "https://"+at+probe.HTTP, probe.Headers) }
	}
	return func(ctx context.Context) error { return probeHTTP(ctx, "http://"+at+probe.HTTP, probe.Headers) }
}

// newPodProber is like newProber, with the initial delay and the startup probe of a container. A probe that is the
// container's startup probe ends with its first success.
func (w *Worker) newPodProber(a *converge.Assignment, c *manifest.Container, probe *manifest.Probe, attempt int,
	started time.Time, isStarting bool,
) func(context.Context) error {
	id := taskrun.ContainerID(a.ID, c.Name, a.Spec.Name, attempt)
	delayed := func(p *manifest.Probe) func(context.Context) error {
		timing := p.Timing.WithDefaults(nil)
		run := w.newProber(a, id, timing, p, nil)
		return func(ctx context.Context) error {
			if time.Since(started) < p.Delay.Std() {
				if isPodLiveness(&a.Spec, c, p) {
					return nil
				}
				return fmt.Errorf("the probe begins %s after the start", p.Delay)
			}
			ctx, cancel := context.WithTimeout(ctx, timing.Timeout.Std())
			defer cancel()
			return run(ctx)
		}
	}
	regular := delayed(probe)
	if c.Startup == nil {
		return regular
	}
	startup := delayed(c.Startup)
	return func(ctx context.Context) error {
		if isStarting {
			if err := startup(ctx); err != nil {
				return fmt.Errorf("startup probe: %w", err)
			}
			isStarting = false
			if isPodLiveness(&a.Spec, c, probe) {
				return nil
			}
		}
		if probe == c.Startup {
			return nil
		}
		return regular(ctx)
	}
}

// allOf returns a prober that fails if any of the given ones does.
func allOf(probers []func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, run := range probers {
			if err := run(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

func probeGRPC(ctx context.Context, at, service string) error {
	conn, err := grpc.NewClient("passthrough:///"+at, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer conn.Close()
	res, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: service})
	if err == nil && res.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
		err = fmt.Errorf("gRPC health of %s: %s", at, res.GetStatus())
	}
	return err
}

func (w *Worker) checkExec(
	ctx context.Context, a *converge.Assignment, id string, command []string, spec manifest.Health,
) error {
	var out taskrun.OutputTail
	timeout := spec.Timeout.Std()
	code, err := w.host.ExecSealed(ctx, a, id, runtime.ExecRequest{
		Command: command, Stdout: &out, Stderr: &out, Timeout: timeout, Interval: spec.Interval.Std(),
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the health check timed out after %s", timeout)
	case errors.Is(err, runtime.ErrPermanent):
		return fmt.Errorf("%w; fix `healthcheck:`, or turn it off with `healthcheck: {disable: true}`", err)
	case err != nil:
		return err
	case code != 0 && strings.Contains(out.LastLine(), "refused") && strings.Contains(strings.Join(command, " "), "localhost"):
		return fmt.Errorf("the health check exited with %d%s (localhost may be ::1; if the program listens only on IPv4, "+
			"write 127.0.0.1)", code, out.LastLine())
	case code != 0:
		return fmt.Errorf("the health check exited with %d%s", code, out.LastLine())
	}
	return nil
}

// probeClient follows no redirects and keeps no connections, so each probe is one new request.
var probeClient = outbound.NewClient(outbound.Options{
	Direct: true,
	Dial:   network.DialCheck,
	TLS:    &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // as in Kubernetes; a probe sends no secret
})

func probeHTTP(ctx context.Context, url string, headers map[string]string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	for name, value := range headers {
		req.Header.Set(name, value)
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host)
	resp, err := probeClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, taskrun.MaxProbeBody))
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("GET %s: status %s", url, resp.Status)
	}
	return nil
}
