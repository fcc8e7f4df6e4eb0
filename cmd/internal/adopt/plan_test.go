package adopt

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func newContainer(service, dependsOn string, mounts ...mount) container {
	c := container{ID: service, Name: service, Mounts: mounts}
	c.State.Running, c.Config.Image = true, "app"
	c.Config.Labels = map[string]string{composeLabel + "service": service, composeLabel + "depends_on": dependsOn}
	return c
}

func TestPlan(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", fstest.MapFS{"old/sub/file": {}, "used/file": {}}); err != nil {
		t.Fatal(err)
	}
	type targets = map[string]api.MountLayout
	outer := mount{Type: "bind", Source: "old", Destination: "/a"}
	inner := mount{Type: "bind", Source: "old/sub", Destination: "/b"}
	for want, change := range map[string]func(*project, targets){
		"[{old new}] []":               func(*project, targets) {},
		"[] []":                        func(_ *project, m targets) { m["/a"], m["/b"] = at("old"), at("old/sub") },
		"used already has data":        func(_ *project, m targets) { m["/a"] = at("used") },
		"used/file already has data":   func(_ *project, m targets) { m["/a"] = at("used/file") },
		"cannot copy old into itself":  func(_ *project, m targets) { m["/a"] = at("old/new") },
		"both old and old/sub":         func(_ *project, m targets) { m["/b"] = at("new/other") },
		"at /b, but the commit does n": func(_ *project, m targets) { delete(m, "/b") },
		"runs app:2, but the commit":   func(p *project, _ targets) { p.containers[0].Config.Image = "app:2" },
		"so it would start empty":      func(p *project, _ targets) { p.containers[0].Mounts[0].Type = "volume" },
		"db is not in the stack":       func(p *project, _ targets) { p.add(newContainer("db", "")) },
		"in place of volume db": func(p *project, m targets) {
			p.volumes = map[string]dockerVolume{"db": {Driver: "local", Mountpoint: "old"}}
			p.containers[0].Mounts[0], m["/a"] = mount{Type: "volume", Name: "db", Destination: "/a"}, at("")
		},
		"would get it read-only": func(p *project, m targets) {
			p.containers[0].Mounts[0].RW, m["/a"] = true, api.MountLayout{Path: "new", ReadOnly: true}
		},
		"web has no container": func(p *project, m targets) {
			p.containers, m["/a"] = nil, api.MountLayout{Path: "new", Volume: &state.Volume{}}
		},
		"keep using the old copy of old": func(_ *project, m targets) { m["/b"] = at("old/sub") },
		"sync also mounts old/sub": func(p *project, _ targets) {
			p.others = []container{newContainer("sync", "", outer)}
		},
		"reader also mounts old ": func(p *project, _ targets) {
			p.others = []container{newContainer("reader", "", inner)}
		},
	} {
		from := &project{containers: []container{newContainer("web", "", outer, inner)}}
		mounts := targets{"/a": at("new"), "/b": at("new/sub")}
		change(from, mounts)
		p, err := newPlan("shop", from, api.Layout{Containers: map[string]api.ContainerLayout{
			"web": {Image: "docker.io/library/app:latest", Mounts: mounts, Process: &api.ProcessLayout{}},
		}})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(p.copies, p.differences)
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func at(path string) api.MountLayout { return api.MountLayout{Path: path} }

func TestCompareProcess(t *testing.T) {
	known, unknown := manifest.Placeholder("stack:", "KEY"), manifest.Placeholder("sops", "KEY")
	values := []manifest.VariableSet{{Variables: []manifest.Variable{{Name: "KEY", Value: "private value"}}}}
	type layout = *api.ProcessLayout
	for want, change := range map[string]func(layout){
		"[]":                     func(l layout) { l.Env["KEY"] = unknown + " value" },
		"another value of KEY":   func(l layout) { l.Env["KEY"] = known + "!" },
		"lose the variable KEY":  func(l layout) { delete(l.Env, "KEY") },
		"the new variable DEBUG": func(l layout) { l.Env["DEBUG"] = "" },
		"another command":        func(l layout) { l.Command = &[]string{manifest.Hash("serve"), known} },
		"another entrypoint":     func(l layout) { l.Entrypoint = &[]string{} },
		"another user":           func(l layout) { l.User = "root" },
		"newly publish *:80":     func(l layout) { l.Ports[0].HostIP = "" },
		"no longer publish 127.": func(l layout) { l.Ports = nil },
		"leave network lan":      func(l layout) { l.Networks = nil },
		"10.0.0.9 instead of an": func(l layout) { l.Networks[0].IPv4 = "10.0.0.9" },
	} {
		var c container
		if err := json.Unmarshal([]byte(`{
			"Config": {"Env": ["KEY=private value", "PATH=/bin"], "Entrypoint": ["init"], "Cmd": ["serve", "private", "value"]},
			"HostConfig": {"PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "80"}]}},
			"NetworkSettings": {"Networks": {"lan": {"IPAMConfig": null}}}}`), &c); err != nil {
			t.Fatal(err)
		}
		image := config{Env: []string{"PATH=/bin"}, Entrypoint: c.Config.Entrypoint, Cmd: c.Config.Cmd}
		p := plan{project: &project{values: values, images: map[string]dockerImage{"": {Config: image}}}}
		l := &api.ProcessLayout{
			Env: map[string]string{"KEY": known}, Networks: []manifest.Attachment{{Network: "lan"}},
			Ports: []manifest.Port{{HostIP: "127.0.0.1", Published: 80, Target: 80}},
		}
		change(l)
		p.compareProcess(c, l)
		if got := fmt.Sprint(p.differences); !strings.Contains(got, want) || strings.Contains(got, "private") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestStaleRules(t *testing.T) {
	var h host
	h.networks = map[string]network{}
	for name, subnet := range map[string]string{"shop": "172.18.0.0/16", "kept": "10.5.0.0/24"} {
		n := network{Driver: "bridge"}
		n.IPAM.Config = []pool{{Subnet: subnet}}
		h.networks[name] = n
	}
	for rule, isStale := range map[string]bool{
		"-A DOCKER-USER -o br-0123456789ab -j DROP":        true,
		"-A DOCKER-USER -d 172.16.0.0/12 -j DROP":          true,
		"-A ufw-user-forward -d 172.18.0.2/32 -j DROP":     true,
		"-A DOCKER-USER -d 10.5.0.2/32 -j DROP":            false,
		"-A DOCKER-USER ! -s 192.0.2.0/24 -i eth0 -j DROP": false,
		"-A FORWARD -o docker0 -j DOCKER":                  false,
	} {
		if got := h.staleRules(rule+"\n", []string{"kept"}); (len(got) > 0) != isStale {
			t.Errorf("%s: got %q", rule, got)
		}
	}
}

func TestRuleThatNoLongerDeniesIsARisk(t *testing.T) {
	n := network{ID: "0123456789abcdef", Driver: "bridge"}
	n.IPAM.Config = []pool{{Subnet: "172.18.0.0/16"}}
	var web container
	web.NetworkSettings.Networks = map[string]endpoint{"shop": {}}
	for rule, isRisk := range map[string]bool{
		"-A DOCKER-USER -o br-0123456789ab -j DROP":                   true,
		"-A DOCKER-USER -o br-+ -j my-filter":                         true,
		"-A DOCKER-USER -s 172.18.0.0/16 -d 192.168.0.0/16 -j REJECT": true,
		"-A DOCKER-USER -o br-ffffffffffff -j DROP":                   false,
		"-A DOCKER-USER -o docker0 -j DROP":                           false,
		"-A DOCKER-USER -s 172.16.0.0/12 -j RETURN":                   false,
		"-A DOCKER-USER ! -s 192.0.2.0/24 -i eth0 -j DROP":            false,
	} {
		m := &move{project: &project{containers: []container{web}}}
		a := Adoption{host: &host{networks: map[string]network{"shop": n}}, moves: []*move{m}}
		a.describeNetworks(rule + "\n")
		m.project.containers = nil // Docker is not asked for their files
		a.describeRisks(t.Context(), m)
		if err := a.checkRisks(); (err != nil) != isRisk {
			t.Errorf("%s: got %v", rule, err)
		}
	}
}

func TestStartOrder(t *testing.T) {
	got := ""
	for _, c := range inStartOrder([]container{
		newContainer("a", "b:service_started:false,gone:service_started:false"),
		newContainer("b", "c:service_healthy:false"),
		newContainer("c", ""),
	}) {
		got += c.ID
	}
	if got != "cba" {
		t.Errorf("got %s", got)
	}
}
