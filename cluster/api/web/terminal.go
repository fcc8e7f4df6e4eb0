package web

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
)

const (
	// terminalProtocol is the first WebSocket subprotocol. The second is the value of csrfHeader, because a browser
	// can set no other header, and a URL would be logged by proxies.
	terminalProtocol = "gitopsd-terminal"
	maxTerminals     = 64
	maxExecRequest   = 32 << 10
	// execProtocol and errorFrame belong to the API's POST /v1/exec.
	execProtocol = "gitopsd-exec"
	errorFrame   = 6
)

// serveTerminal carries an exec session over a WebSocket. The first message is the JSON request, and all later ones
// are the session's frames. The API authorizes and audits it like any other.
func (s *Server) serveTerminal(w http.ResponseWriter, r *http.Request) {
	_, csrf, _ := strings.Cut(r.Header.Get("Sec-WebSocket-Protocol"), ",")
	current := s.sessions.get(s.cookieValue(r, "session") + "." + strings.TrimSpace(csrf))
	if current == nil {
		writeError(w, http.StatusUnauthorized, "the session has ended; sign in again")
		return
	}
	defer s.terminals.Add(-1)
	if s.terminals.Add(1) > maxTerminals {
		writeError(w, http.StatusTooManyRequests, "too many terminals are open on this node; close one")
		return
	}
	// Accept refuses every other origin, including other ports of this host.
	socket, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{terminalProtocol}})
	if err != nil {
		return // it has sent the error
	}
	defer socket.CloseNow() //nolint:errcheck // it is normally closed by then
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(current.ctx, cancel)()

	socket.SetReadLimit(maxExecRequest)
	first, stop := context.WithTimeout(ctx, ioTimeout)
	defer stop()
	_, body, err := socket.Read(first)
	if err != nil {
		return
	}
	exec, _ := http.NewRequestWithContext(ctx, http.MethodPost, "/v1/exec", bytes.NewReader(body)) // constant, valid
	exec.RemoteAddr = r.RemoteAddr
	exec.Header.Set("Upgrade", execProtocol)
	response := &execResponse{conn: websocket.NetConn(ctx, socket, websocket.MessageBinary), header: http.Header{}}
	defer response.conn.Close()
	current.API.ServeHTTP(response, exec)
	if refusal := response.body.Bytes(); len(refusal) > 0 {
		frame := binary.BigEndian.AppendUint32([]byte{errorFrame}, uint32(len(refusal)))
		_ = response.conn.SetWriteDeadline(time.Now().Add(ioTimeout))
		_, _ = response.conn.Write(append(frame, refusal...)) // the browser is gone
	}
}

// execResponse lets the API take over a WebSocket as if it were the connection of a request.
type execResponse struct {
	conn   net.Conn
	header http.Header
	body   bytes.Buffer // an error, if the API refuses the session
}

func (e *execResponse) Header() http.Header            { return e.header }
func (e *execResponse) Write(p []byte) (int, error)    { return e.body.Write(p) }
func (*execResponse) WriteHeader(int)                  {}
func (*execResponse) SetReadDeadline(time.Time) error  { return nil }
func (*execResponse) SetWriteDeadline(time.Time) error { return nil }

func (e *execResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return e.conn, bufio.NewReadWriter(bufio.NewReader(e.conn), bufio.NewWriter(e.conn)), nil
}
