package adopt

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	outer := mount{Type: "bind", Source: "old", Destination: "/a", RW: true}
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
		"web has no container": func(p *project, m targets) {
			p.containers, m["/a"] = nil, api.MountLayout{Path: "new", Volume: &state.Volume{}}
		},
		"keep using the old copy of old": func(_ *project, m targets) { m["/b"] = at("old/sub") },
		"sync also writes to old/sub": func(p *project, _ targets) {
			p.others = []container{newContainer("sync", "", outer)}
		},
		"cron also writes to old": func(p *project, _ targets) {
			p.others = []container{newContainer("cron", "", outer)}
		},
	} {
		from := &project{containers: []container{newContainer("web", "", outer, inner)}}
		mounts := targets{"/a": at("new"), "/b": at("new/sub")}
		change(from, mounts)
		p, err := newPlan("shop", from, api.Layout{Containers: map[string]api.ContainerLayout{
			"web": {Image: "docker.io/library/app:latest", Mounts: mounts},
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

func TestChangedEnvironment(t *testing.T) {
	c, p := newContainer("web", ""), plan{}
	c.Config.Env = []string{"KEY=private", "PATH=/bin"}
	p.compareEnv(c, map[string]string{"KEY": "another hash"})
	if got := fmt.Sprint(p.differences); len(p.differences) != 1 || strings.Contains(got, "private") {
		t.Errorf("got %s", got)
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
