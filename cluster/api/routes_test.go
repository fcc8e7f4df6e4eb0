package api

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestAddedRoutesGetAScopedReader(t *testing.T) {
	f := newFake()
	f.blog(t)
	cfg := config(f)
	cfg.Routes = []Route{{
		Pattern: "GET /extra", Role: RoleOperator, Scoped: true,
		Handler: func(w http.ResponseWriter, _ *http.Request, r Reader) error {
			if _, err := r.Nodes(); KindOf(err) != Denied {
				t.Errorf("a scoped Reader lists nodes: %v", err)
			}
			st, err := r.Status("")
			return errors.Join(err, reply(w, st))
		},
	}}
	s := NewServer(cfg)
	call := func(c Caller) (Status, error) {
		return ask[Status](t.Context(), as(t, s, c), "GET", "/extra", nil, nil)
	}
	if st, err := call(Caller{Role: RoleOperator, Stacks: []string{"blog"}}); err != nil || len(st.Stacks) != 1 {
		t.Errorf("scoped operator: %+v, %v", st.Stacks, err)
	}
	for role, want := range map[Role]Kind{"": Stranger, RoleViewer: Denied} {
		if _, err := call(Caller{Role: role}); KindOf(err) != want {
			t.Errorf("role %q: %v", role, err)
		}
	}
	if _, err := NewReader(f, f, Caller{}).Status(""); KindOf(err) != Denied {
		t.Errorf("a Reader without a role: %v", err)
	}
	defer func() {
		if recover() == nil {
			t.Error("a route without a role was accepted")
		}
	}()
	cfg.Routes[0].Role = ""
	NewServer(cfg)
}

func TestMetricsListenerServesOnlyMetrics(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- NewServer(config(newFake())).ServeMetrics(t.Context(), l) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for path, want := range map[string]string{"/metrics": "gitopsd_log_index", "/v1/status": "404"} {
		resp, err := c.Get("http://" + l.Addr().String() + path)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if !strings.Contains(string(body), want) {
			t.Errorf("%s: got %q, want %q", path, body, want)
		}
	}
}
