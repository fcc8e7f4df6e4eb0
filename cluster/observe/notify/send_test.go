package notify

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

var sample = message{Cluster: "prod", Notifications: []notification{{
	ID: "1", Kind: kindDegraded, Severity: api.NotifySeverityError, Title: "shop:\r\ndegraded",
	Message: "``` <!channel> @everyone",
}}}

func specFor(kind, url string, server *httptest.Server) (spec api.NotifySpec) {
	spec.Name, spec.Type, spec.URL, spec.Secret = "ops", kind, api.Word(url), "hidden"
	if server != nil {
		spec.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	}
	if kind == api.NotifySMTP {
		spec.From, spec.To = "gitopsd@example.org", []string{"ops@example.org"}
	}
	return spec
}

func assertContains(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%q is missing from:\n%s", part, got)
		}
	}
}

func TestHTTPFormats(t *testing.T) {
	requests := make(chan string, 1)
	server := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, []byte("hidden"))
		fmt.Fprintf(mac, "%s.%s", r.Header.Get("Gitopsd-Timestamp"), body)
		signed := r.Header.Get("Gitopsd-Signature") == fmt.Sprintf("sha256=%x", mac.Sum(nil))
		var decoded any = string(body)
		_ = json.Unmarshal(body, &decoded)
		requests <- fmt.Sprint(r.URL, r.Header, decoded, " signed:", signed)
	}))
	defer server.Close()
	for kind, want := range map[string][]string{
		api.NotifyWebhook: {"signed:true", "cluster:prod", "kind:degraded"},
		api.NotifySlack:   {"text:```", "''' &lt;!channel&gt;"},
		api.NotifyDiscord: {"/topic?wait=true", "allowed_mentions:map[parse:[]]", "content:```"},
		api.NotifyNtfy:    {"Bearer hidden", "Priority:[4]", "Title:[[gitopsd prod] shop: degraded]", "@everyone"},
		api.NotifyGotify:  {"/topic/message", "X-Gotify-Key:[hidden]", "priority:8", "title:[gitopsd prod] shop: degraded"},
		api.NotifyApprise: {"type:failure", "format:text", "tag:ops", "Authorization:[Basic"},
		api.NotifyTelegram: {
			"/topic/bothidden/sendMessage map", "chat_id:-1", "message_thread_id:7", "&lt;!channel&gt; @everyone</code>",
			"disable_notification:false",
		},
	} {
		query := map[string]string{api.NotifyTelegram: "?chat_id=-1&message_thread_id=7", api.NotifyApprise: "?tag=ops"}[kind]
		if err := deliver(t.Context(), specFor(kind, server.URL+"/topic"+query, server), sample); err != nil {
			t.Fatalf("%s: %v", kind, err)
		}
		assertContains(t, <-requests, want...)
	}
}

func TestDiscordURLNamesAVersion(t *testing.T) {
	for given, want := range map[string]string{
		"//discord.com/api/webhooks/1/t?thread_id=2": "/api/v10/webhooks/1/t?thread_id=2&wait=true",
		"//ptb.discordapp.com/api/webhooks/1/t":      "/api/v10/webhooks/1/t?wait=true",
		"//discord.com/api/v9/webhooks/1/t":          "/api/v9/webhooks/1/t?wait=true",
		"//chat.example.org/api/webhooks/1/t":        "/api/webhooks/1/t?wait=true",
	} {
		u, _ := url.Parse(given)
		completeDiscordURL(u)
		if got := u.RequestURI(); got != want {
			t.Errorf("%s: got %s, want %s", given, got, want)
		}
	}
}

func TestFailuresHideTheURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hidden/abort" {
			panic(http.ErrAbortHandler)
		}
		if r.Method == http.MethodPost {
			http.Redirect(w, r, "/hidden/login", http.StatusFound)
		}
	}))
	defer server.Close()
	for _, path := range []string{"/hidden/abort", "/hidden/redirect"} {
		err := deliver(t.Context(), specFor(api.NotifySlack, server.URL+path, nil), sample)
		if err == nil || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestChatMessagesFitDiscord(t *testing.T) {
	for _, size := range []int{0, 100, 5000} {
		n := notification{Title: strings.Repeat("ü", size), Message: strings.Repeat("ü", size)}.sanitized()
		m := message{strings.Repeat("c", 100), firstBatch(api.NotifyDiscord, slices.Repeat([]notification{n}, 500))}
		if len(m.Notifications) == 0 || len(m.codeBlock()) > 2000 {
			t.Errorf("size %d: %d notifications in %d bytes", size, len(m.Notifications), len(m.codeBlock()))
		}
	}
}

// serveMail accepts one SMTP session and returns what the client sent.
func serveMail(l net.Listener, startTLS *tls.Config) (transcript string) {
	conn, err := l.Accept()
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	replies := map[string]string{"EHLO": "250-test\r\n250 AUTH PLAIN", "AUTH": "235 ok", "QUIT": "221 bye"}
	if startTLS != nil {
		replies["EHLO"] = "250-test\r\n250-STARTTLS\r\n250 AUTH PLAIN"
	}
	text := textproto.NewConn(conn)
	_ = text.PrintfLine("220 test")
	for line, err := text.ReadLine(); err == nil; line, err = text.ReadLine() {
		transcript += line + "\n"
		verb, _, _ := strings.Cut(line, " ")
		switch verb {
		case "STARTTLS":
			_ = text.PrintfLine("220 ready")
			text = textproto.NewConn(tls.Server(conn, startTLS))
			continue
		case "DATA":
			_ = text.PrintfLine("354 continue")
			body, _ := text.ReadDotBytes()
			transcript += string(body)
		}
		_ = text.PrintfLine("%s", cmp.Or(replies[verb], "250 ok"))
	}
	return transcript
}

func TestMail(t *testing.T) {
	certificates := httptest.NewTLSServer(nil)
	defer certificates.Close()
	send := func(prefix string, startTLS *tls.Config) (string, error) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(prefix, "smtps") {
			l = tls.NewListener(l, certificates.TLS)
		}
		transcript := make(chan string)
		go func() { transcript <- serveMail(l, startTLS) }()
		err = deliver(t.Context(), specFor(api.NotifySMTP, prefix+l.Addr().String(), certificates), sample)
		l.Close()
		return <-transcript, err
	}
	login := "AUTH PLAIN " + base64.StdEncoding.EncodeToString([]byte("\x00user\x00hidden"))
	for prefix, want := range map[string]string{"smtp://user@": login, "smtps://user@": login, "smtp+plain://": "QUIT"} {
		transcript, err := send(prefix, certificates.TLS)
		if err != nil {
			t.Errorf("%s: %v", prefix, err)
		}
		assertContains(t, transcript, want, "RCPT TO:<ops@example.org>", "Subject: [gitopsd prod] shop: degraded\n")
	}
	if transcript, err := send("smtp://user@", nil); err == nil || strings.Contains(transcript, "AUTH") {
		t.Errorf("a server without STARTTLS should be refused: %v\n%s", err, transcript)
	}
}

func TestInvalidDestinations(t *testing.T) {
	for want, change := range map[string]func(*api.NotifySpec){
		"invalid destination name": func(s *api.NotifySpec) { s.Name = "a/b" },
		"unknown type":             func(s *api.NotifySpec) { s.Type = "pager" },
		"unknown severity":         func(s *api.NotifySpec) { s.Severity = "fatal" },
		"invalid stack pattern":    func(s *api.NotifySpec) { s.Stacks = []string{"["} },
		"needs a host":             func(s *api.NotifySpec) { s.URL = "example.org/hidden" },
		"signing key":              func(s *api.NotifySpec) { s.Secret = "" },
		"no PEM certificate":       func(s *api.NotifySpec) { s.CA = "hidden" },
		"--from and --to":          func(s *api.NotifySpec) { s.Type, s.URL = "smtp", "smtp://u@example.org" },
		"unencrypted":              func(s *api.NotifySpec) { s.Type, s.URL = "smtp", "smtp+plain://u@example.org" },
	} {
		spec := specFor(api.NotifyWebhook, "https://example.org/hidden", nil)
		change(&spec)
		err := api.NotifyAdd.With(api.Operation{ID: "1"}, spec).Check()
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "hidden") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestUnknownReceiverIsAFailure(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		fmt.Fprint(w, "OK (not found)")
	}))
	defer server.Close()
	for kind, isFailure := range map[string]bool{api.NotifyHeartbeat: true, api.NotifyApprise: true, api.NotifyWebhook: false} {
		if err := deliver(t.Context(), specFor(kind, server.URL, nil), sample); (err != nil) != isFailure {
			t.Errorf("%s: %v", kind, err)
		}
	}
}
