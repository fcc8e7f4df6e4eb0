package certs

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// inMemory serves a client's requests without a network.
type inMemory func(*http.Request) (status int, body map[string]any)

func (f inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	status, body := f(r)
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
	return w.Result(), nil
}

func TestCloudflare(t *testing.T) {
	var stored map[string]any
	client := &http.Client{Transport: inMemory(func(r *http.Request) (int, map[string]any) {
		if login := r.Header.Get("Authorization"); login != "Bearer good-token" {
			return 403, map[string]any{"errors": []any{map[string]any{"message": login}}}
		}
		var result any
		switch call := r.Method + " " + strings.TrimPrefix(r.URL.Path, "/client/v4"); call {
		case "GET /zones":
			result = []any{map[string]any{"id": "z", "name": "shop.test"}}
		case "POST /zones/z/dns_records":
			json.NewDecoder(r.Body).Decode(&stored)
			stored["id"], result = "r", stored
		case "GET /zones/z/dns_records":
			result = []any{stored}
		case "DELETE /zones/z/dns_records/r":
			result, stored = stored, nil
		default:
			t.Errorf("unexpected call %s", call)
		}
		return 200, map[string]any{"success": true, "result": result}
	})}
	record := txtRecord{"shop.test.", "_acme-challenge.a.shop.test.", "proof"}
	write := cloudflareWriter("good-token", client)
	err := write(t.Context(), record, true)
	if err != nil || stored["name"] != "_acme-challenge.a" || stored["content"] != `"proof"` {
		t.Errorf("add: %v, stored %v", err, stored)
	}
	if err = write(t.Context(), record, false); err != nil || stored != nil {
		t.Errorf("remove: %v, stored %v", err, stored)
	}
	err = cloudflareWriter("bad-token", client)(t.Context(), record, true)
	if err == nil || strings.Contains(err.Error(), "bad-token") {
		t.Errorf("with a wrong token: %v", err)
	}
}

func TestIsPublic(t *testing.T) {
	for host, want := range map[string]bool{
		"nas": false, "nas.home.arpa": false, "*.shop.test": false, "shop.example.org": false, "shop.latest": true,
	} {
		if IsPublic(host) != want {
			t.Errorf("IsPublic(%s) is not %t", host, want)
		}
	}
}
