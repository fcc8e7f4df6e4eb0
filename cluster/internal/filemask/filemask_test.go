package filemask

import (
	"strings"
	"testing"
)

func TestSettingsStayVisible(t *testing.T) {
	for _, text := range []string{
		"location / { proxy_pass http://app:8000; }",
		"proxy_pass http://app:9000",
		`environment: {PASSWORD: "${DB_PASSWORD}", MODE: fast}`,
		"proxy_pass $backend; # moved",
		"fastcgi_pass php:9000",
		"ProxyPass / http://app:8000/\nProxyPassReverse / http://app:8000/",
		"location /auth {\n  proxy_pass http://auth:9091/verify;\n  proxy_pass_request_body off;\n}",
		"auth_request /verify;\nproxy_cache_bypass $http_upgrade;\nserver_tokens off;",
		"ssl_certificate_key /etc/tls/site.key;",
		"forward_auth authelia:9091 {\n  uri /api/verify\n}",
		"authentik:\n  image: goauthentik/server:2025",
		"secretName: site-tls\ntopologyKey: zone\nauth_enabled: false\npassword: \"\"",
		"# secrets:\n- TZ=UTC",
		"{{ if hasKey .Values 1 }}",
		"bearerTokenFile: /var/run/token",
		"- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef:\n      name: db\n- name: MODE\n  value: fast",
	} {
		if got := Text("app.conf", text); got != text {
			t.Errorf("%q is masked as %q", text, got)
		}
	}
}

func TestSecretsAreHidden(t *testing.T) {
	for _, text := range []string{
		"proxy_pass = canary;", "proxy_pass: canary", "proxy_pass canary", "PROXY_PASS=canary",
		"proxy_pass http://user:canary@app;",
		"location / { proxy_pass http://app; proxy_set_header X-Api-Key canary; }",
		"AUTHENTIK_SECRET_KEY: canary", "encryptionKey: canary", "passWord: canary",
		"password: no canary", "password: /canary", "password: '' # was canary",
		`{PASSWORD: "${DB_PASSWORD}", TOKEN: canary}`, `{PASSWORD: "${DB_PASSWORD:-canary}"}`,
		"tokens:\n- canary\n- canary",
		"- name: DB_PASSWORD\n  value: canary",
		"- name: DB_PASSWORD # of the shop\n  value: |\n    canary",
		"{\n  \"name\": \"API_TOKEN\",\n  \"value\": \"canary\"\n}",
		"{\n  \"value\": \"canary\",\n  \"name\": \"API_TOKEN\"\n}",
		"- --requirepass\n- canary",
		"header: Bearer canary12345",
		"api_url: https://hooks.slack.com/services/T0/B0/canary",
		"url: https://discord.com/api/webhooks/1/canary",
		"CREATE USER app IDENTIFIED BY 'canary';",
	} {
		if got := Text("app.conf", text); strings.Contains(got, "canary") {
			t.Errorf("%q is shown as %q", text, got)
		}
	}
}
