package main

import (
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestCommandsAboutOneStackDoNotReadTheWholeState(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var requests []string
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		requests = append(requests, r.URL.RequestURI())
		w.Header().Set("Gitopsd-Format", "15")
		fmt.Fprint(w, `{"stacks": [{"name": "shop"}]}`)
	})}
	go server.Serve(l)
	defer server.Close()
	for _, command := range []string{
		"version", "suspend shop", "restart shop", "logs shop", "inspect shop/web", "exec shop/web -- true", "top shop",
	} {
		var out strings.Builder
		env := environment{in: strings.NewReader(""), out: &out, err: &out, getenv: func(string) string { return "" }, now: time.Now}
		run(t.Context(), append([]string{"--socket", socket}, strings.Fields(command)...), env)
		mu.Lock()
		if len(requests) == 0 || slices.Contains(requests, "/v1/status") || slices.Contains(requests, "/v1/version") {
			t.Errorf("%s has sent %q: %s", command, requests, &out)
		}
		requests = nil
		mu.Unlock()
	}
}
