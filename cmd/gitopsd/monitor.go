package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/monitor"
)

const maxMetricsToken = 4096

var validMetricsToken = regexp.MustCompile(`^[[:graph:]]+$`)

func (d *daemon) loadMetricsToken(context.Context) error {
	path := d.opts.metricsTokenFile
	if path == "" {
		return nil
	}
	if d.opts.metrics == "" {
		return errors.New("--metrics-token-file requires --metrics; add --metrics :9440, or remove the flag")
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("--metrics-token-file: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxMetricsToken+1))
	if err != nil {
		return fmt.Errorf("--metrics-token-file: %w", err)
	}
	d.metricsToken = strings.TrimSpace(string(data))
	if len(data) > maxMetricsToken || !validMetricsToken.MatchString(d.metricsToken) {
		return fmt.Errorf("--metrics-token-file %s: the file must hold one word of at most %d bytes; "+
			"create it with `openssl rand -hex 32`", path, maxMetricsToken)
	}
	return nil
}

func (d *daemon) serveMetrics(ctx context.Context) error {
	discovery := monitor.Discovery(d.config.Store.View, d.config.ID)
	return d.server.ServeMonitoring(ctx, d.metrics, api.Monitoring{Token: d.metricsToken, Discovery: discovery})
}
