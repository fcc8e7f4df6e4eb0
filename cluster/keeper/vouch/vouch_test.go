package vouch

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestServeSendsTheLastCompletePlan(t *testing.T) {
	server, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	var input bytes.Buffer
	for _, packets := range []string{"outdated", "first second", "truncated"} {
		json.NewEncoder(&input).Encode(Plan{
			Servers: []netip.AddrPort{netip.MustParseAddrPort(server.LocalAddr().String())},
			Packets: bytes.Fields([]byte(packets)),
		})
	}
	input.Truncate(input.Len() - 5)
	if err := Serve(t.Context(), &input, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	server.SetReadDeadline(time.Now().Add(time.Minute))
	for _, want := range []string{"first", "second"} {
		buf := make([]byte, 64)
		if n, err := server.Read(buf); err != nil || string(buf[:n]) != want {
			t.Fatalf("received %q, %v; want %q", buf[:n], err, want)
		}
	}
}

func TestServeRejectsOtherInput(t *testing.T) {
	if err := Serve(t.Context(), strings.NewReader("hello"), slog.New(slog.DiscardHandler)); err == nil {
		t.Error("input that is not JSON was accepted")
	}
}
