package logship

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lossyReceiver accepts every write, like a socket, but keeps only those of confirmed sessions.
type lossyReceiver struct {
	down              atomic.Bool
	pending, received []string
}

func (r *lossyReceiver) send(_ context.Context, entries []tasklog.Entry) (bool, error) {
	for _, e := range entries {
		r.pending = append(r.pending, string(e.Text))
	}
	return false, nil
}

func (r *lossyReceiver) confirm(context.Context) error {
	if r.down.Load() {
		return errClosed
	}
	r.received = append(r.received, r.pending...)
	return nil
}

func (r *lossyReceiver) close() { r.pending = nil }

func startStream(t *testing.T, dir string, r *lossyReceiver, isGone bool) *stream {
	s := &stream{
		dir: dir, log: slog.New(slog.DiscardHandler), totals: &totals{}, isGone: func() bool { return isGone },
		connect: func(context.Context) (session, error) { return r, nil },
	}
	s.start(t.Context())
	synctest.Wait()
	return s
}

func TestOutageOfAMinuteLosesNoLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, receiver := filepath.Join(t.TempDir(), "web"), &lossyReceiver{}
		w, err := tasklog.Create(dir, tasklog.Options{MaxSize: 1, MaxFiles: 1})
		check(t, err)
		s := startStream(t, dir, receiver, false)
		var want []string
		for second := range 100 {
			receiver.down.Store(second >= 25 && second < 90)
			if second == 15 || second == 50 { // the agent restarts
				s.stop()
				s = startStream(t, dir, receiver, false)
			}
			want = append(want, strconv.Itoa(second)+strings.Repeat(".", 8000))
			w.Add(time.Now(), tasklog.Stdout, false, []byte(want[second]))
			w.Flush()
			time.Sleep(time.Second)
			synctest.Wait()
		}
		check(t, w.Close())
		s.stop()
		<-startStream(t, dir, receiver, true).done
		if !slices.Equal(receiver.received, want) || tasklog.HasCursor(filepath.Dir(dir)) {
			t.Errorf("got %d lines, want %d in order and no cursor left", len(receiver.received), len(want))
		}
	})
}

func TestRotatedLinesCountAsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		w, err := tasklog.Create(dir, tasklog.Options{MaxSize: 1, MaxFiles: 1})
		check(t, err)
		for range 10 {
			w.Add(time.Now(), tasklog.Stdout, false, make([]byte, tasklog.MaxText))
		}
		check(t, w.Close())
		check(t, tasklog.SaveCursor(dir, tasklog.Cursor{Attempt: 1, Segment: 1}))
		s := startStream(t, dir, &lossyReceiver{}, true)
		if <-s.done; s.totals.losses.Load() != 1 || s.totals.lines.Load() == 0 {
			t.Errorf("%d losses and %d lines", s.totals.losses.Load(), s.totals.lines.Load())
		}
	})
}

var hello = []tasklog.Entry{{Time: time.Unix(1, 0), Stream: tasklog.Stderr, Text: []byte("hello"), Attempt: 2}}

func sourceFor(sink manifest.LogSink) source {
	return source{Task: "shop/web.1.4", Stack: "shop", Container: "web", Slot: 1, Host: "n1", Sink: sink}
}

func TestSyslogOverTLS(t *testing.T) {
	issuer := httptest.NewTLSServer(nil) // for its certificate
	defer issuer.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	block := &pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}
	check(t, os.WriteFile(ca, pem.EncodeToMemory(block), 0o600))
	l, err := tls.Listen("tcp", "127.0.0.1:0", issuer.TLS)
	check(t, err)
	defer l.Close()
	received := make(chan []byte, 1)
	go func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			data, _ := io.ReadAll(conn)
			received <- data
		}
	}()
	s, err := connectSyslog(t.Context(), sourceFor(manifest.LogSink{
		Receiver: "tcp+tls://" + l.Addr().String(), CAFile: ca, Format: "rfc5424", Facility: 3, Tag: "a\nb",
	}))
	check(t, err)
	defer s.close()
	_, err = s.send(t.Context(), hello)
	check(t, errors.Join(err, s.confirm(t.Context())))
	if got, want := string(<-received), "47 <27>1 1970-01-01T00:00:01Z n1 a_b 2 a_b - hello"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestUnreadLinesAreNotConfirmed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s, err := connectSyslog(t.Context(), sourceFor(manifest.LogSink{Receiver: "tcp://" + l.Addr().String()}))
	check(t, err)
	defer s.close()
	confirmed, err := s.send(t.Context(), hello)
	check(t, errors.Join(err, l.Close()))
	if confirmed || s.confirm(t.Context()) == nil {
		t.Error("lines that nobody read were confirmed")
	}
}

func TestJournal(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	journal, err := net.ListenPacket("unixgram", socket)
	check(t, err)
	defer journal.Close()
	labels := map[string]string{"my.team": "a\nb", "priority": "0"}
	s, err := connectJournal(t.Context(), sourceFor(manifest.LogSink{Labels: labels}), socket)
	check(t, err)
	defer s.close()
	_, err = s.send(t.Context(), hello)
	check(t, errors.Join(err, s.confirm(t.Context())))
	buf := make([]byte, 1000)
	n, _, err := journal.ReadFrom(buf)
	check(t, err)
	for _, want := range []string{
		"MESSAGE=hello\nPRIORITY=3\n", "PRIORITY", "CONTAINER_NAME=shop-web-1\n",
		"MY_TEAM\n\x03\x00\x00\x00\x00\x00\x00\x00a\nb\n",
	} {
		if strings.Count(string(buf[:n]), want) != 1 {
			t.Errorf("want %q once in %q", want, buf[:n])
		}
	}
}

func TestLokiResponses(t *testing.T) {
	var status atomic.Int32
	times := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct { // as documented for Loki's push API
			Streams []struct {
				Labels map[string]string `json:"stream"`
				Values [][]string        `json:"values"`
			} `json:"streams"`
		}
		decoder := json.NewDecoder(r.Body)
		decoder.DisallowUnknownFields()
		err := decoder.Decode(&body)
		isPush := r.Method == http.MethodPost && r.URL.Path == "/loki/api/v1/push"
		hasHeaders := r.Header.Get("Content-Type") == "application/json" && r.Header.Get("X-Scope-OrgID") == "acme"
		if err != nil || !isPush || !hasHeaders || len(body.Streams) != 1 || len(body.Streams[0].Values) == 0 {
			t.Errorf("invalid request %s %s %v: %+v, %v", r.Method, r.URL.Path, r.Header, body, err)
			w.WriteHeader(http.StatusBadRequest)
		} else if stream := body.Streams[0]; len(stream.Values) > 1 {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		} else {
			if line := stream.Values[0]; !slices.Equal(line[1:], []string{"hello"}) || stream.Labels["source"] != "stderr" {
				t.Errorf("got the line %q with the labels %v", line, stream.Labels)
			}
			times <- stream.Values[0][0]
			w.Header().Set("Retry-After", "30")
			w.WriteHeader(int(status.Load()))
		}
	}))
	s, err := connectLoki(sourceFor(manifest.LogSink{Receiver: server.URL + "?key=hidden", Tenant: "acme"}))
	check(t, err)
	defer s.close()
	send := func(code int32) error {
		status.Store(code)
		_, err := s.send(t.Context(), slices.Repeat(hello, 2))
		return err
	}
	check(t, send(http.StatusNoContent))
	if got := <-times + " " + <-times; got != "1000000000 1000000001" {
		t.Errorf("equal lines have the times %s", got)
	}
	if err := send(http.StatusBadRequest); !errors.Is(err, errRejected) {
		t.Errorf("status 400: %v", err)
	}
	if busy, ok := errors.AsType[*retryLater](send(http.StatusTooManyRequests)); !ok || busy.after != 30*time.Second {
		t.Errorf("status 429: %v", busy)
	}
	server.Close()
	if err := send(0); err == nil || strings.Contains(err.Error(), "hidden") {
		t.Errorf("without a server: %v", err)
	}
}

func TestRejectedLinesAreAProblem(t *testing.T) {
	var accepts atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !accepts.Load() {
			http.Error(w, "entry too far behind, key "+r.FormValue("key")+"\nsecond line", http.StatusBadRequest)
		}
	}))
	defer server.Close()
	receiver, err := connectLoki(sourceFor(manifest.LogSink{Receiver: server.URL + "?key=hidden"}))
	check(t, err)
	defer receiver.close()
	s := &stream{log: slog.New(slog.DiscardHandler), totals: &totals{}}
	for _, want := range []string{"the receiver rejected them with status 400: entry too far behind, key ***", ""} {
		check(t, s.send(t.Context(), receiver, tasklog.Batch{Entries: hello}, &progress{}))
		if got := s.problem(noticeAfter); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		accepts.Store(true)
	}
}
