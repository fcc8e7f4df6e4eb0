package certs

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/network/routes"
)

func TestCloudflareZone(t *testing.T) {
	record := func(id, kind, name, content string) map[string]any {
		return map[string]any{"id": id, "type": kind, "name": name, "content": content}
	}
	stored := []map[string]any{
		record("1", "A", "shop.test", "192.0.2.1"), record("2", "A", "shop.test", "192.0.2.2"),
		record("3", "CNAME", "www.shop.test", "shop.test"),
	}
	var writes []string
	client := &http.Client{Transport: inMemory(func(r *http.Request) (int, map[string]any) {
		var result any
		switch call := r.Method + " " + strings.TrimPrefix(r.URL.Path, "/client/v4"); call {
		case "GET /zones":
			result = []any{map[string]any{"id": "z", "name": "shop.test"}}
		case "GET /zones/z/dns_records":
			var matches []any
			for _, record := range stored {
				if content := r.FormValue("content.exact"); content == "" || content == record["content"] {
					matches = append(matches, record)
				}
			}
			result = matches
		case "POST /zones/z/dns_records":
			var added map[string]any
			json.NewDecoder(r.Body).Decode(&added)
			writes, result = append(writes, fmt.Sprint(added["type"], " ", added["content"], " ", added["ttl"])), added
		default:
			writes, result = append(writes, call), stored[1]
		}
		return 200, map[string]any{"success": true, "result": result, "result_info": map[string]int{"per_page": 100}}
	})}
	zone, _ := OpenZone(routes.IngressSettings{DNSProvider: routes.Cloudflare}, "token", "shop.test", client)
	for host, want := range map[string]string{
		"shop.test": "{[192.0.2.1 192.0.2.2] false}", "www.shop.test": "{[] true}", "new.shop.test": "{[] false}",
	} {
		if got, err := zone.Lookup(t.Context(), host); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v; want %s", host, got, err, want)
		}
	}
	add, remove := []netip.Addr{netip.MustParseAddr("2001:db8::1")}, []netip.Addr{netip.MustParseAddr("192.0.2.2")}
	err := zone.Update(t.Context(), "shop.test", add, remove, time.Second)
	if want := "[AAAA 2001:db8::1 60 DELETE /zones/z/dns_records/2]"; err != nil || fmt.Sprint(writes) != want {
		t.Errorf("got %v, %v; want %s", writes, err, want)
	}
}
