package address

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	healthPath    = "/ready"
	healthTimeout = 5 * time.Second
	listenRetry   = 2 * time.Second
)

// runHealth is the controller that serves the health endpoint while a port is set.
func (s *service) runHealth(ctx context.Context, _ control.State) error {
	var port uint16
	var listenErr error
	stop := func() {}
	defer func() { stop() }()
	work := periodic.OnChange("address-health", s.State)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		if wanted := settingsOf(v).Value.HealthPort; wanted != port || listenErr != nil {
			stop()
			port = wanted
			stop, listenErr = s.serveHealth(ctx, port)
		}
		if err := s.reportHealthFault(ctx, v, messageOf(listenErr)); err != nil || listenErr != nil {
			return listenRetry, nil
		}
		return 0, nil
	})
}

func (s *service) serveHealth(ctx context.Context, port uint16) (stop func(), err error) {
	if port == 0 {
		return func() {}, nil
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprintf(":%d", port))
	if err != nil {
		return func() {}, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc(healthPath, func(w http.ResponseWriter, _ *http.Request) {
		// Without a leader the last view counts, so that the loss of quorum does not take out every node.
		if !IsReady(s.View(), s.ID) {
			http.Error(w, "not ready", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	server := &http.Server{Handler: mux, ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, MaxHeaderBytes: 8 << 10}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(listener) // it ends with Close
	}()
	return func() {
		_ = server.Close()
		<-done
	}, nil
}

func (s *service) reportHealthFault(ctx context.Context, v *state.View, fault string) error {
	records := healthFaults.OnNode(s.ID)
	stored, _ := records.Get(v, singleton)
	if stored.Value == fault {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if fault == "" {
		return commit(ctx, s.State, records.Delete(singleton, stored.Version))
	}
	return commit(ctx, s.State, records.Put(singleton, stored.Version, fault))
}
