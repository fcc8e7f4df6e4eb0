package manifest_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSensitiveNames(t *testing.T) {
	for want, names := range map[bool]string{
		true: `MYSQL_PWD ADMIN_PW COOKIE_SALT VPN_PSK DB_PASS_2 KEY APP_KEY REDIS_AUTH TS_AUTHKEY AUTHORIZATION
			SECRET_KEY_BASE SLACK_WEBHOOK_URL traefik.http.middlewares.a.basicauth.users spring.api-key`,
		false: `AUTHOR AUTHSERVER_VERSION AUTH_TRUSTED_PROXIES PEER_PUBLIC_KEY PASSWORD_FILE SALT_ROUNDS KEYBOARD
			UPWARD org.opencontainers.image.authors`,
	} {
		for name := range strings.FieldsSeq(names) {
			if manifest.Sensitive("containers[web].env."+name) != want {
				t.Errorf("%s: want %t", name, want)
			}
		}
	}
}

func TestMaskTextInURLsAndOptions(t *testing.T) {
	for text, want := range map[string]string{
		"https://hunter2@example.com/a.git":    "https://***@example.com/a.git",
		"amqp://a@example.com:hun@t:er@mq/":    "amqp://***@example.com:***@mq/",
		"discord://hunter2@1234":               "discord://***@1234",
		"docker-image://alpine@sha256:12":      "docker-image://alpine@sha256:12",
		"ssh://git@example.com:22/a.git":       "ssh://git@example.com:22/a.git",
		"https://example.com/?a=b&token=hunte": "https://example.com/?a=b&token=***",
		"root:hunter2@tcp(db:3306)/shop":       "root:***@tcp(db:3306)/shop",
		"addr=nas,password=hunter2":            "addr=nas,password=***",
		`"PW='hun ter' TOKEN=\"hun ter\" run"`: `"PW=*** TOKEN=*** run"`,
	} {
		if got := manifest.MaskText(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestKeyWithoutANameInAURLIsMasked(t *testing.T) {
	for url, want := range map[string]string{
		"https://ping.example.com/5f1c0a9e-7b3d-4c21-9e6a-0d8f2b4c6a1e/fail": "https://ping.example.com/***/fail",
		"http://kuma:3001/api/push/aBcDeFgHiJkLmNoP?status=up":               "http://kuma:3001/api/push/***?status=up",
		"http://tv:8989/feed?k=0123abcd4567ef890123abcd4567ef89":             "http://tv:8989/feed?k=***",
		"https://a1b2c3d4e5f6a7b8c9.example.com/release-notes-2026-01-15":    "https://a1b2c3d4e5f6a7b8c9.example.com/release-notes-2026-01-15",
	} {
		for path, format := range map[string]string{
			"containers[web].labels.monitor.url": `"URL"`,
			"containers[web].env.PING":           `"URL"`,
			"containers[web].command":            `["curl","URL"]`,
			"labels":                             `{"monitor.url":"URL"}`,
			"containers[web]":                    `{"labels":{"monitor.url":"URL"}}`,
		} {
			got := manifest.Change{Path: path, New: strings.Replace(format, "URL", url, 1)}.Mask()
			if got.New != strings.Replace(format, "URL", want, 1) {
				t.Errorf("%s: got %s, want %s", path, got.New, want)
			}
		}
		if c := (manifest.Change{Path: "containers[web].artifacts[0].url", New: url}); c.Mask().New != url {
			t.Errorf("the address of a download is masked: %s", c.Mask().New)
		}
	}
}

func TestValueThatIsSealedOnOneSideIsMasked(t *testing.T) {
	sealed, plain := `"`+manifest.Placeholder("app.env", "STRIPE")+`"`, `"value"`
	for _, c := range []manifest.Change{{Old: sealed, New: plain}, {Old: plain, New: sealed}} {
		c.Path = "containers[web].env.STRIPE"
		if got := c.Mask(); got.Old == plain || got.New == plain {
			t.Errorf("got %+v", got)
		}
	}
}
