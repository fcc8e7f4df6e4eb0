package main

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// releasedAgent responds as the agent of some release does, and records the paths of its requests.
type releasedAgent struct {
	version api.Version
	header  string // the format that it reads, which agents send from 0.12.0

	mu    sync.Mutex
	paths []string
}

func (a *releasedAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	path := strings.TrimPrefix(r.URL.Path, "/v1/")
	a.paths = append(a.paths, path)
	if a.header != "" {
		w.Header().Set("Gitopsd-Format", a.header)
	}
	var body any = struct{}{}
	switch path {
	case "version":
		body = a.version
	case "nodes":
		body = []api.NodeInfo{}
	}
	json.NewEncoder(w).Encode(body)
}

// run returns the exit code and the output of a command, and the requests that it has sent.
func (a *releasedAgent) run(t *testing.T, command string) (code int, output, requests string) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: a}
	go server.Serve(l)
	defer server.Close()
	var out strings.Builder
	env := environment{in: strings.NewReader(""), out: &out, err: &out, getenv: func(string) string { return "" }, now: time.Now}
	code = run(t.Context(), append(strings.Fields(command), "--socket", socket), env)
	a.mu.Lock()
	defer a.mu.Unlock()
	requests, a.paths = strings.Join(a.paths, " "), nil
	return code, out.String(), requests
}

func TestOutdatedAgentIsRefused(t *testing.T) {
	agent := &releasedAgent{version: api.Version{Version: "0.11.0", Format: 14}}
	for _, command := range []string{"status", "node ls", "incidents", "events --watch", "suspend shop"} {
		code, output, requests := agent.run(t, command)
		if code != exitError || !strings.Contains(output, "gitopsd 0.11.0, which is too old") || strings.Contains(requests, "operations") {
			t.Errorf("%s: exit code %d after the requests %q: %s", command, code, requests, output)
		}
	}
	if code, output, _ := agent.run(t, "version"); code != exitOK || !strings.Contains(output, "gitopsd   0.11.0") {
		t.Errorf("version: exit code %d: %s", code, output)
	}
}

func TestSupportedAgentIsUsed(t *testing.T) {
	for name, test := range map[string]struct {
		agent       *releasedAgent
		read, write string
	}{
		"0.12.0": {
			&releasedAgent{version: api.Version{Format: 15}, header: "15"}, "nodes", "version operations",
		},
		"0.12.0 with an older log": {
			&releasedAgent{version: api.Version{Format: 14}, header: "15"}, "nodes", "version operations",
		},
		"0.12.0 behind a proxy that drops the header": {
			&releasedAgent{version: api.Version{Format: 15}}, "nodes version", "version operations",
		},
	} {
		for command, want := range map[string]string{"node ls -o json": test.read, "suspend shop": test.write} {
			if code, output, requests := test.agent.run(t, command); code != exitOK || requests != want {
				t.Errorf("%s, %s: exit code %d after the requests %q, want %q: %s", name, command, code, requests, want, output)
			}
		}
	}
}
