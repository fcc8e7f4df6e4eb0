//go:build acceptance && linux

package notify

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// Each test has a network namespace, so these ports are free.
const (
	httpAddress = "127.0.0.1:8025"
	smtpAddress = "127.0.0.1:1025"
)

// awkward needs encoding in headers, and has a line that would end a mail.
var awkward = notification{
	Severity:  api.NotifySeverityError,
	Title:     strings.Repeat("größe/網頁 ", 8) + "is down",
	Message:   "cause: a=ü\n.\nnext: look",
	CommitURL: "https://git.example.org/me/apps/commit/" + strings.Repeat("a", 40),
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// runOffline runs the body of a top-level test in a new process, whose network has only a loopback interface.
func runOffline(t *testing.T, body func()) {
	const marker = "GITOPSD_TEST_OFFLINE"
	if os.Getenv(marker) != "" {
		check(t, exec.Command("ip", "link", "set", "lo", "up").Run())
		body()
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), marker+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("%v\n%s", err, out)
	}
}

// startServer runs a program until the test ends, and waits until it listens on the addresses.
func startServer(t *testing.T, cmd *exec.Cmd, addresses ...string) {
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	for _, address := range addresses {
		wait.For(t, time.Minute, func() error {
			conn, err := net.Dial("tcp", address)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
}

func tempFile(t *testing.T, content string) string {
	name := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(name, []byte(content), 0o600))
	return name
}

func getJSON(url string, out any) error {
	res, err := http.Get(url)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", url, res.Status)
	}
	return json.NewDecoder(res.Body).Decode(out)
}

func TestAcceptanceNtfy(t *testing.T) {
	runOffline(t, func() {
		token := "tk_" + strings.Repeat("a", 29)
		hash, err := bcrypt.GenerateFromPassword([]byte("unused"), bcrypt.DefaultCost)
		check(t, err)
		startServer(t, exec.Command("ntfy", "serve", "--config", tempFile(t, "{}"), "--listen-http", httpAddress,
			"--auth-file", t.TempDir()+"/users", "--auth-default-access", "read-only",
			"--auth-users", "ops:"+string(hash)+":admin", "--auth-tokens", "ops:"+token), httpAddress)

		priorities := map[api.NotifySeverity]int{
			api.NotifySeverityInfo: 2, api.NotifySeverityWarning: 3, api.NotifySeverityError: 4,
		}
		for severity, priority := range priorities {
			n := awkward
			n.Severity = severity
			// ntfy would take an oversized batch for an attachment.
			sent := message{"prod", firstBatch(api.NotifyNtfy, slices.Repeat([]notification{n}, maxBatch))}
			topic := fmt.Sprintf("http://%s/%s", httpAddress, severity)
			to := specFor(api.NotifyNtfy, topic, nil)
			assertContains(t, fmt.Sprint(deliver(t.Context(), to, sent)), "401", "credentials")
			to.Secret = api.Word(token)
			check(t, deliver(t.Context(), to, sent))

			var got struct {
				Title, Message string
				Priority       int
			}
			wait.For(t, time.Minute, func() error { return getJSON(topic+"/json?poll=1", &got) })
			if got.Title != sent.subject() || got.Message != sent.text() || got.Priority != priority {
				t.Errorf("%s: ntfy has %+v, want priority %d and %+v", severity, got, priority, sent)
			}
		}
	})
}

func TestAcceptanceMailpit(t *testing.T) {
	runOffline(t, func() {
		certificates := httptest.NewTLSServer(nil)
		defer certificates.Close()
		key, err := x509.MarshalPKCS8PrivateKey(certificates.TLS.Certificates[0].PrivateKey)
		check(t, err)
		for _, c := range []struct{ name, prefix, tlsFlag string }{
			{"STARTTLS", "smtp://user@", "--smtp-require-starttls"},
			{"TLS", "smtps://user@", "--smtp-require-tls"},
			{"plain", "smtp+plain://", ""},
		} {
			t.Run(c.name, func(t *testing.T) {
				to := specFor(api.NotifySMTP, c.prefix+smtpAddress, certificates)
				cmd := exec.Command("mailpit", "--disable-version-check", "--smtp-disable-rdns",
					"--listen", httpAddress, "--smtp", smtpAddress, "--database", t.TempDir()+"/mail",
					"--smtp-strict-rfc-headers", "--smtp-allowed-recipients", "^ops@")
				if c.tlsFlag != "" {
					cmd.Args = append(cmd.Args, c.tlsFlag, "--smtp-auth-file", tempFile(t, "user:hidden"),
						"--smtp-tls-cert", tempFile(t, to.CA),
						"--smtp-tls-key", tempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))))
				}
				startServer(t, cmd, httpAddress, smtpAddress)
				if c.tlsFlag != "" {
					checkMailRefusals(t, to)
				}
				checkMailDelivery(t, to)
			})
		}
	})
}

func checkMailRefusals(t *testing.T, to api.NotifySpec) {
	to.Secret = "wrong"
	assertContains(t, fmt.Sprint(deliver(t.Context(), to, sample)), "535")
	to.CA = ""
	assertContains(t, fmt.Sprint(deliver(t.Context(), to, sample)), "unknown authority")
}

func checkMailDelivery(t *testing.T, to api.NotifySpec) {
	sent := message{"prod", []notification{awkward}}
	check(t, deliver(t.Context(), to, sent))
	var got struct{ Subject, Text, ReturnPath string }
	check(t, getJSON("http://"+httpAddress+"/api/v1/message/latest", &got))
	text := strings.TrimSpace(strings.ReplaceAll(got.Text, "\r\n", "\n"))
	if got.Subject != sent.subject() || text != sent.text() || got.ReturnPath != to.From {
		t.Errorf("Mailpit has %+v, want %+v", got, sent)
	}

	to.To = append(to.To, "gone@example.org")
	if err := deliver(t.Context(), to, sent); !errors.As(err, new(*rejectedError)) {
		t.Errorf("with one unknown recipient: %v", err)
	}
	var mailbox struct{ Total int }
	check(t, getJSON("http://"+httpAddress+"/api/v1/messages", &mailbox))
	if mailbox.Total != 2 {
		t.Errorf("Mailpit has %d messages, want 2", mailbox.Total)
	}
}
