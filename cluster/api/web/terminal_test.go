package web

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/coder/websocket"
)

func TestTerminalNeedsTheSessionAndItsOrigin(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := New(Config{URL: &url.URL{Scheme: "http", Host: "127.0.0.1"}, Logger: slog.New(slog.DiscardHandler)})
	s.sessions.add("id.csrf", User{Name: "ann", API: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		io.Copy(conn, io.MultiReader(r.Body, conn))
	})})
	server := httptest.NewServer(s)
	defer server.Close()
	dial := func(origin, cookie, csrf string) (*websocket.Conn, int) {
		socket, resp, err := websocket.Dial(ctx, server.URL+"/terminal", &websocket.DialOptions{
			HTTPHeader:   http.Header{"Origin": {origin}, "Cookie": {"gitopsd-session=" + cookie}},
			Subprotocols: []string{terminalProtocol, csrf},
		})
		if resp == nil {
			t.Fatal(err)
		}
		return socket, resp.StatusCode
	}
	for request, want := range map[[3]string]int{
		{server.URL, "id", "wrong"}:          http.StatusUnauthorized,
		{server.URL, "wrong", "csrf"}:        http.StatusUnauthorized,
		{"https://other.test", "id", "csrf"}: http.StatusForbidden,
		{"http://127.0.0.1:1", "id", "csrf"}: http.StatusForbidden,
		{"null", "id", "csrf"}:               http.StatusForbidden,
	} {
		if _, status := dial(request[0], request[1], request[2]); status != want {
			t.Errorf("%q: status %d, want %d", request, status, want)
		}
	}
	socket, status := dial(server.URL, "id", "csrf")
	if socket == nil {
		t.Fatalf("status %d", status)
	}
	defer socket.CloseNow()
	socket.Write(ctx, websocket.MessageText, []byte("{}"))
	if _, echo, err := socket.Read(ctx); string(echo) != "{}" {
		t.Fatalf("received %q, %v", echo, err)
	}
	s.sessions.take("id.csrf")
	if _, _, err := socket.Read(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("the terminal outlived its session: %v", err)
	}
}
