package forecast

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
)

func TestNarrowAllowLists(t *testing.T) {
	for text, want := range map[string]bool{
		"allow 192.168.1.0/24; deny all;":                                  true,
		"allow 10.0.0.0/8; allow 203.0.113.7; deny all;":                   true,
		"allow 10.0.0.0/8; allow 172.16.0.0/12; allow 192.168.0.0/16;":     false,
		"location /status { allow 127.0.0.1; deny all; }":                  false,
		"@lan remote_ip 192.168.1.0/24 10.0.0.0/8\n":                       true,
		"@lan remote_ip private_ranges\nreverse_proxy 192.168.1.5":         false,
		"sourceRange:\n  - \"fd00::/8\"\n  - \"192.168.1.0/24\"\n":         true,
		"sourceRange: [10.0.0.0/8]\nurl: http://192.168.1.5":               false,
		"traefik.http.middlewares.lan.ipallowlist.sourcerange=10.1.0.0/16": true,
		"rule=Host(`a.test`) && ClientIP(`192.168.1.0/24`)":                true,
		"bind 192.168.1.5\nallow-query { 192.168.1.0/24; };":               false,
	} {
		if got := hasNarrowList(statetest.New().View(), []string{text}); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}
