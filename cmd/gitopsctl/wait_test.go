package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// restartingDaemon returns a CLI whose daemon accepts any write, stops during the first read of route, and then
// answers that route with body.
func restartingDaemon(t *testing.T, route, body string) (c *cli, stderr *strings.Builder) {
	var hasRestarted atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("POST /", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"index": 7}`) })
	mux.HandleFunc("GET /v1/changes", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "event: change\ndata: {\"index\": 7}\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) {
		if !hasRestarted.Swap(true) {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, body)
	})
	server := httptest.NewUnstartedServer(mux)
	server.Config.SetKeepAlivesEnabled(false) // the client would repeat a read that fails on a reused connection
	server.Start()
	t.Cleanup(server.Close)
	stderr = new(strings.Builder)
	c = &cli{environment: environment{err: stderr, getenv: func(string) string { return "" }}}
	c.client = api.NewClientTo("the test's daemon", func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
	})
	return c, stderr
}

func TestFailoverSurvivesDaemonRestart(t *testing.T) {
	c, stderr := restartingDaemon(t, "GET /v1/standbys",
		`[{"id": "a", "stack": "shop", "service": "db", "to": "n2", "state": "`+string(api.StandbyFailedOver)+`"}]`)
	message, err := c.runFailover(t.Context(), api.Standby{ID: "a", Stack: "shop", Service: "db", To: "n2"})
	if err != nil || !strings.HasPrefix(message, "shop/db is starting on n2") {
		t.Fatalf("the failover returned %q, %v", message, err)
	}
	if !strings.Contains(stderr.String(), "waiting for it to come back") {
		t.Errorf("the restart is not reported: %q", stderr)
	}
}

func TestRestoreWithAFailedJobFailsAndNamesTheOldData(t *testing.T) {
	id := api.VolumeOperationID("request")
	c, _ := restartingDaemon(t, "GET /v1/volumes/operations", `[{"id": "`+id+`", "stack": "shop", "summary": "restore of shop",
		"finished": true, "error": "the job shop/migrate fails", "oldData": true, "setAside": true}]`)
	var out strings.Builder
	c.out, c.request = &out, "request"
	err := c.runVolumeOperation(t.Context(), api.RestoreVolumes.With(api.Operation{Stack: "shop"}, api.SnapshotSelection{}))
	if err == nil || strings.Contains(out.String(), "succeeded") || !strings.Contains(out.String(), "volume recover "+id) {
		t.Errorf("got %v and %q", err, &out)
	}
}

func TestVolumeRemovalSurvivesDaemonRestart(t *testing.T) {
	c, _ := restartingDaemon(t, "GET /v1/volumes", `[]`)
	if err := c.untilRemoved(t.Context(), api.VolumeInfo{Key: "shop/data"}); err != nil {
		t.Fatal(err)
	}
}
