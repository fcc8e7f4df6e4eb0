package network

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// resolveOn returns the first address of a name, or "" without an answer.
func resolveOn(conn net.Conn, name string) string {
	client := dns.Client{Timeout: time.Second}
	reply, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil || len(reply.Answer) == 0 {
		return ""
	}
	return reply.Answer[0].(*dns.A).A.String()
}

func mustResolve(t *testing.T, ns, server, name, want string) {
	t.Helper()
	for _, network := range []string{"udp4", "tcp4"} {
		wait.Until(t, patient, fmt.Sprintf("%s resolves %s over %s", server, name, network), func() bool {
			conn, err := within(t, ns, func() (net.Conn, error) { return net.DialTimeout(network, server, time.Second) })
			if err != nil {
				return false
			}
			defer conn.Close()
			return resolveOn(conn, name) == want
		})
	}
}

// setWebName makes "web" resolve to 10.210.1.2 on the network "net".
func setWebName(t *testing.T, m *Manager) {
	t.Helper()
	publish(t, m)
	check(t, m.SetNames(t.Context(), Names{Domain: "svc.internal", Records: map[string][]names.Record{
		"net": {{Stack: "shop", Names: []string{"web"}, Addrs: addrs("10.210.1.2")}},
	}}))
}

func TestLabDnsmasqFirst(t *testing.T) { testBesideDnsmasq(t, true) }
func TestLabDnsmasqLast(t *testing.T)  { testBesideDnsmasq(t, false) }

func testBesideDnsmasq(t *testing.T, first bool) {
	if !inLab(t) {
		return
	}
	client := outside(t)
	startDnsmasq := func() {
		cmd := exec.Command(needTool(t, "dnsmasq"), "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
			"--address=/nas.test/192.0.2.9")
		cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		check(t, cmd.Start())
		t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
		mustResolve(t, client, "192.0.2.1:53", "nas.test.", "192.0.2.9")
	}
	if first {
		startDnsmasq()
	}
	m := newLab(t)
	ensure(t, m, "net", "10.210.1.0/24", true)
	attach(t, m, "web", "net 10.210.1.2")
	setWebName(t, m)
	serveNames(t, m)
	mustResolve(t, m.pin("web"), "10.210.1.1:53", "web.", "10.210.1.2")
	if !first {
		startDnsmasq()
	}
	mustResolve(t, m.pin("web"), "10.210.1.1:53", "web.", "10.210.1.2")
	mustResolve(t, m.pin("web"), "127.0.0.11:53", "web.", "10.210.1.2")
	mustResolve(t, host, "10.210.1.1:53", "web.", "10.210.1.2") // as the node's self-check does
	mustResolve(t, client, "192.0.2.1:53", "nas.test.", "192.0.2.9")
}

// A task with an egress policy and one long-lived socket resolves names at each step of an upgrade from a release
// whose keeper listened on port 53.
func TestLabDNSUpgrade(t *testing.T) {
	if !inLab(t) {
		return
	}
	nft := needTool(t, "nft")
	old := newLab(t)
	ensure(t, old, "net", "10.210.1.0/24", false)
	attach(t, old, "web", "net 10.210.1.2")
	check(t, old.SetPolicy(t.Context(), Policy{Egress: []Filter{{Addrs: addrs("10.210.1.2")}}}))
	setWebName(t, old)
	table, err := os.ReadFile(old.NamesFile())
	check(t, err)
	check(t, names.WriteFile(old.NamesFile(), []byte(strings.Replace(string(table), `"redirected":true,`, "", 1))))
	run(t, `flush chain ip gl3x published
		flush chain ip gl3x policy-input
		add rule ip gl3x policy-input ip daddr @gateways th dport 53 accept comment "dns: accept"
		add rule ip gl3x policy-input iifname "gl3x-b*" ip saddr vmap @policy-egress comment "egress rules"
		add table inet wall
		add chain inet wall input { type filter hook input priority 0; policy drop; }
		add rule inet wall input iifname "gl3x-b*" udp dport 53 accept comment "gl3x: names over udp"`, nft, "-f", "-")
	serveNames(t, old)
	conn, err := within(t, old.pin("web"), func() (net.Conn, error) { return net.Dial("udp4", "10.210.1.1:53") })
	check(t, err)
	defer conn.Close()
	resolves := func() bool { return resolveOn(conn, "web.") == "10.210.1.2" }
	wait.Until(t, patient, "the new keeper answers under the old rules", resolves)

	m, err := New(old.cfg, nil)
	check(t, err)
	_, err = m.Prepare(t.Context())
	check(t, err)
	mustResolve(t, m.pin("web"), "10.210.1.1:53", "web.", "10.210.1.2")
	serveAt(t, host, "host", 7001)
	run(t, "add rule inet wall input tcp dport 7001 accept", nft, "-f", "-")
	mustFail(t, m.pin("web"), "10.210.1.1:7001") // the inherited policy still holds

	setWebName(t, m)
	wait.Until(t, patient, "the keeper releases port 53", func() bool {
		l, err := net.ListenPacket("udp4", ":53")
		return err == nil && l.Close() == nil
	})
	wait.Until(t, patient, "the old socket gets answers", resolves)
	if rules := run(t, "", nft, "list", "table", "inet", "wall"); strings.Contains(rules, "dport 53") {
		t.Errorf("port 53 of the host stays open to tasks:\n%s", rules)
	}
}
