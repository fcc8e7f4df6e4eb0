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
		"amqp://a@example.com:hun@t:er@mq/":    "amqp://a@example.com:***@mq/",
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

func TestValueThatIsSealedOnOneSideIsMasked(t *testing.T) {
	sealed, plain := `"`+manifest.Placeholder("app.env", "STRIPE")+`"`, `"value"`
	for _, c := range []manifest.Change{{Old: sealed, New: plain}, {Old: plain, New: sealed}} {
		c.Path = "containers[web].env.STRIPE"
		if got := c.Mask(); got.Old == plain || got.New == plain {
			t.Errorf("got %+v", got)
		}
	}
}
