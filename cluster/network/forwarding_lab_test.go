package network

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func runIptables(t *testing.T, commands ...string) {
	t.Helper()
	for _, args := range commands {
		run(t, "", needTool(t, "iptables-nft"), strings.Fields(args)...)
	}
}

func prepare(t *testing.T, m *Manager) Neighbours {
	t.Helper()
	got, err := m.Prepare(t.Context())
	check(t, err)
	return got
}

// restart returns a prepared manager for the same node, and its log.
func restart(t *testing.T, old *Manager, mode Forwarding) (*Manager, *bytes.Buffer) {
	t.Helper()
	cfg, log := old.cfg, new(bytes.Buffer)
	cfg.Forwarding = mode
	m, err := New(cfg, slog.New(slog.NewTextHandler(log, nil)))
	check(t, err)
	prepare(t, m)
	return m, log
}

// publishTwoPorts publishes the ports 80 and 81 of the task "web" as 8080 and 8081.
func publishTwoPorts(t *testing.T, m *Manager) {
	t.Helper()
	ensure(t, m, "net", "10.210.1.0/24", false)
	attach(t, m, "web", "net 10.210.1.2")
	serve(t, m, "web", 80)
	serve(t, m, "web", 81)
	publish(t, m, Service{Key: "s/web", Ports: []Port{tcp(8080, 80), tcp(8081, 81)}, Backends: addrs("10.210.1.2")})
}

var dockerUserRules = []string{
	"-P FORWARD DROP", "-N DOCKER-USER", "-A FORWARD -j DOCKER-USER", "-A DOCKER-USER -j RETURN",
	"-I DOCKER-USER -i uplink -p tcp -m conntrack --ctdir ORIGINAL --ctorigdstport 8081 ! -s 192.0.2.77 -j DROP",
}

func TestLabHostRulesComeFirst(t *testing.T) {
	if !inLab(t) {
		return
	}
	m, client := newLab(t), outside(t)
	publishTwoPorts(t, m)
	for name, steps := range map[string][][]string{
		"DOCKER-USER": {dockerUserRules},
		"DOCKER-USER ends in a drop": {{"-P FORWARD DROP", "-N DOCKER-USER", "-A FORWARD -j DOCKER-USER",
			"-A DOCKER-USER -p tcp -m conntrack --ctorigdstport 8080 -j RETURN", "-A DOCKER-USER -j DROP"}},
		"appended later": {{"-P FORWARD DROP"}, {"-A FORWARD -p tcp --dport 81 -j DROP"}},
		"ufw route deny, default reject": {{"-N ufw-user-forward", "-N ufw-reject-forward",
			"-A FORWARD -j ufw-user-forward", "-A FORWARD -j ufw-reject-forward", "-A ufw-reject-forward -j REJECT",
			"-A ufw-user-forward -p tcp --dport 81 -j DROP"}},
	} {
		t.Run(name, func(t *testing.T) {
			defer runIptables(t, "-P FORWARD ACCEPT", "-F", "-X")
			for _, commands := range steps {
				runIptables(t, commands...)
				prepare(t, m)
			}
			mustAsk(t, client, "192.0.2.1:8080", "web")
			mustFail(t, client, "192.0.2.1:8081")
			if got := prepare(t, m); len(got.Opened) > 0 {
				t.Errorf("the second pass changed %v", got.Opened)
			}
		})
	}
}

func TestLabOrphanedDockerUser(t *testing.T) {
	if !inLab(t) {
		return
	}
	check(t, writeSysctl(forwardKey, "1")) // so the host routes
	m, client, private := newLab(t), outside(t), addSegment(t, "private", "", "198.51.100")
	publishTwoPorts(t, m)
	serveAt(t, client, "client", 9000)
	serveAt(t, private, "private", 80)
	const (
		restrict = "-A DOCKER-USER -i uplink -p tcp -m conntrack --ctdir ORIGINAL --ctorigdstport 8081 -j DROP"
		admit    = "-p tcp -m conntrack --ctorigdstport 8080 -j RETURN"
	)
	list := func() string { return run(t, "", needTool(t, "iptables-nft"), "-S") }
	for _, c := range []struct {
		name        string
		rules       []string
		calls       int
		blocksTasks bool
	}{
		{name: "no FORWARD chain", rules: []string{restrict}, calls: 2},
		{name: "FORWARD drops", calls: 2, rules: []string{
			restrict, "-P FORWARD DROP", "-A FORWARD -i uplink -j ACCEPT", "-A FORWARD -i private -j ACCEPT",
		}},
		{name: "drops the rest", rules: []string{"-A DOCKER-USER " + admit, "-A DOCKER-USER -j DROP"}, calls: 2, blocksTasks: true},
		{name: "names docker0", calls: 1, rules: []string{
			"-A DOCKER-USER -i docker0 -j RETURN", "-A DOCKER-USER -p tcp --dport 80 -j RETURN", "-A DOCKER-USER -j DROP",
		}},
		{name: "names bridges further down", calls: 1, rules: []string{
			"-N mine", "-A DOCKER-USER -j mine", "-A mine -i br-+ -j RETURN", "-A mine " + admit, "-A mine -j DROP",
		}},
		{name: "has a caller", rules: []string{restrict, "-N mine", "-A FORWARD -j mine", "-A mine -j DOCKER-USER"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			defer run(t, "delete table ip filter", needTool(t, "nft"), "-f", "-")
			runIptables(t, "-N DOCKER-USER")
			runIptables(t, c.rules...)
			before := list()
			if got := prepare(t, m); len(got.Problems) > 0 {
				t.Error(got.Problems)
			}
			mustAsk(t, client, "192.0.2.1:8080", "web")
			mustFail(t, client, "192.0.2.1:8081")
			mustAsk(t, client, "198.51.100.2:80", "private")
			if c.blocksTasks {
				mustFail(t, m.pin("web"), "192.0.2.2:9000")
			} else {
				mustAsk(t, m.pin("web"), "192.0.2.2:9000", "client")
			}
			listHandles := func() string { return run(t, "", "nft", "-sa", "list", "table", "ip", "filter") }
			first := listHandles()
			if prepare(t, m); listHandles() != first || strings.Count(list(), callText) != c.calls {
				t.Errorf("want %d calls that stay:\n%s\nafter\n%s", c.calls, listHandles(), first)
			}
			check(t, m.closeForwarding())
			if after := list(); after != before {
				t.Errorf("left behind:\n%s\nwant\n%s", after, before)
			}

			prepare(t, m)
			runIptables(t, "-I FORWARD -j DOCKER-USER") // Docker starts
			if prepare(t, m); strings.Contains(list(), callText) {
				t.Errorf("the chain is called twice:\n%s", list())
			}
		})
	}
}

func TestLabLegacyMeansRouter(t *testing.T) {
	if !inLab(t) {
		return
	}
	check(t, writeSysctl(forwardKey, "0"))
	client, private := outside(t), addSegment(t, "private", "", "198.51.100")
	serveAt(t, private, "private", 80)
	old := newLab(t)
	publishTwoPorts(t, old)
	runIptables(t, dockerUserRules...)
	runIptables(t, "-P FORWARD ACCEPT")
	_, err := old.PublicKey()
	check(t, err)
	for _, c := range []struct {
		name     string
		recorded string // the earliest releases wrote no record
		flag     Forwarding
	}{{"flag", "strict", "legacy"}, {"record", "legacy", ""}, {"no record", "", ""}} {
		t.Run(c.name, func(t *testing.T) {
			check(t, os.WriteFile(old.forwardingFile(), []byte("strict"), 0o600))
			restart(t, old, "")
			mustFail(t, client, "198.51.100.2:80")

			check(t, os.WriteFile(old.forwardingFile(), []byte(c.recorded), 0o600))
			run(t, "", needTool(t, "iptables-nft"), "-I", "DOCKER-USER", "-o", old.bridgePrefix()+"+",
				"-m", "comment", "--comment", old.cfg.Name+": to our networks", "-j", "ACCEPT")
			mustAsk(t, client, "192.0.2.1:8081", "web") // as that mode left it

			restart(t, old, c.flag)
			mustAsk(t, client, "192.0.2.1:8080", "web")
			mustFail(t, client, "192.0.2.1:8081")
			mustAsk(t, client, "198.51.100.2:80", "private")
		})
	}
}

// addSegment links a new namespace to the host by a veth pair. With a subnet such as 198.51.100, the namespace has
// the address .2, and the host .1 on the given bridge, or else on the link itself.
func addSegment(t *testing.T, link, bridge, subnet string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), link)
	check(t, inNamespace(path, true, func(_, _ *os.File) error { return nil }))
	t.Cleanup(func() { run(t, "", "umount", "--lazy", path) })
	script := "link add " + link + " up type veth peer eth0 netns " + path + "\n"
	if bridge != "" {
		script += "link add " + bridge + " up type bridge\nlink set " + link + " master " + bridge + "\n"
		link = bridge
	}
	run(t, script+"address add "+subnet+".1/24 dev "+link+"\n", needTool(t, "ip"), "-batch", "-")
	run(t, "link set eth0 up\naddress add "+subnet+".2/24 dev eth0\nroute add default via "+subnet+".1\n",
		"nsenter", "--net="+path, "ip", "-batch", "-")
	return path
}

func TestLabNoOpenRouter(t *testing.T) {
	if !inLab(t) {
		return
	}
	check(t, writeSysctl(forwardKey, "0"))
	client, private := outside(t), addSegment(t, "private", "", "198.51.100")
	serveAt(t, private, "private", 80)
	m := newLab(t)
	publishTwoPorts(t, m)
	mustFail(t, client, "198.51.100.2:80")
	mustAsk(t, client, "192.0.2.1:8080", "web")
	mustAsk(t, m.pin("web"), "198.51.100.2:80", "private")

	container := addSegment(t, "veth1", "docker0", "172.17.0")
	prepare(t, m)
	mustAsk(t, container, "198.51.100.2:80", "private")
	mustFail(t, client, "198.51.100.2:80")

	restart(t, m, ForwardingRouter)
	mustAsk(t, client, "198.51.100.2:80", "private")

	check(t, m.Teardown(t.Context())) // forwarding stays on for docker0, so the next run does not own it
	restart(t, m, ForwardingStrict)
	mustAsk(t, client, "198.51.100.2:80", "private")
}

func TestLabTeardownKeepsForwardingForOthers(t *testing.T) {
	if !inLab(t) {
		return
	}
	base := newLab(t)
	for _, c := range []struct{ later, want string }{
		{"ip link add docker0 type bridge", "1"},
		{needTool(t, "iptables-nft") + " -A FORWARD -i wg0 -j ACCEPT", "1"},
		{"true", "0"}, // both were there before
	} {
		check(t, writeSysctl(forwardKey, "0"))
		m, log := restart(t, base, "")
		run(t, "", "sh", "-c", c.later)
		check(t, m.Teardown(t.Context()))
		got, err := readSysctl(forwardKey)
		if err != nil || got != c.want || strings.Contains(log.String(), "leaving IP forwarding on") != (got == "1") {
			t.Errorf("after %q, ip_forward is %s, want %s; %v\n%s", c.later, got, c.want, err, log)
		}
	}
}
