package taskrun

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestWhoMayShareAShim(t *testing.T) {
	var mounts []runtime.HostMount
	mount := func(j *Job, m runtime.HostMount) {
		j.Task.Spec.Main().Mounts = []manifest.Mount{{Kind: manifest.MountVolume}}
		mounts = append(mounts, m)
	}
	for name, c := range map[string]struct {
		change func(*Job)
		want   string
	}{
		"service":          {func(*Job) {}, "source/home"},
		"preview":          {func(j *Job) { j.Source = "home#7" }, "shop"},
		"job":              {func(j *Job) { j.Task.Spec.Mode = manifest.ReplicatedJob }, "shop"},
		"one-off":          {func(j *Job) { j.Task.Why.ID = catalog.TaskOneOff }, "shop"},
		"no restart":       {func(j *Job) { j.Task.Spec.Restart.Condition = manifest.RestartNever }, "shop"},
		"limited restarts": {func(j *Job) { j.Task.Spec.Restart.MaxAttempts = 3 }, "shop"},
		"exclusive":        {func(j *Job) { j.Task.Spec.Exclusive = true }, ""},
		"database":         {func(j *Job) { j.Task.Spec.Main().Image = "docker.io/library/postgres:17" }, ""},
		"proxy":            {func(j *Job) { j.Task.Spec.Ports = []manifest.Port{{Published: 443, Target: 8443}} }, ""},
		"device":           {func(j *Job) { j.Task.Spec.Main().Devices = []manifest.Device{{Source: "/dev/dri"}} }, ""},
		"file server":      {func(j *Job) { mount(j, runtime.HostMount{Type: "bind", From: &runtime.FileSystem{}}) }, ""},
		"no local disk":    {func(j *Job) { mount(j, runtime.HostMount{Type: "bind", Source: "/proc/sys"}) }, ""},
	} {
		mounts = []runtime.HostMount{{Type: "tmpfs"}, {Type: "bind", Source: "/run/gitopsd/tasks/web/etc/hosts"}}
		j := &Job{Host: NewHost(Config{RunDir: "/run/gitopsd", Log: fixedView{view: statetest.New().View()}}), Source: "home"}
		j.Task.Stack = "shop"
		j.Task.Spec = manifest.Service{
			Name: "web", Restart: manifest.RestartPolicy{Condition: manifest.RestartAny},
			Containers: []manifest.Container{{Name: "web", Image: "example.org/web:1"}},
		}
		c.change(j)
		if got := j.shimGroup(j.Task.Spec.Main(), runtime.Image{}, mounts); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
