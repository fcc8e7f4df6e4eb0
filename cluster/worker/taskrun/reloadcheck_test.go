package taskrun

import (
	"strings"
	"testing"
)

func TestOwnTest(t *testing.T) {
	for _, tc := range [][2]string{
		{"nginx: master process nginx -g daemon off;", "nginx|-t|-q|-g|daemon off;"},
		{"nginx: master process /bin/nginx -g pid /p; daemon off; -c /c  ", "/bin/nginx|-t|-q|-c|/c|-g|pid /p; daemon off;"},
		{"/caddy|run|--config=/c|--watch|--adapter|caddyfile", "/caddy|validate|--config=/c|--adapter|caddyfile"},
		{"caddy|file-server", ""},
		{"nginx-prometheus-exporter", ""},
		{"", ""},
	} {
		if got := strings.Join(ownTest(strings.Split(tc[0], "|")), "|"); got != tc[1] {
			t.Errorf("%q: got %q, want %q", tc[0], got, tc[1])
		}
	}
}
