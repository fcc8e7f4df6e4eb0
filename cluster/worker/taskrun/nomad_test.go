package taskrun

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNomadTaskFindsWhatNomadProvides(t *testing.T) {
	dir := t.TempDir()
	c := manifest.Container{
		ScratchVolumes: true, Env: map[string]string{"NOMAD_ALLOC_DIR": "/alloc", "NOMAD_META_owner": "ops"},
		Mounts:    []manifest.Mount{{Kind: manifest.MountScratch, Target: "/alloc"}},
		Resources: manifest.Resources{ReserveCPU: 200 * manifest.NomadMegahertz},
	}
	for range 2 { // as for each container of a task
		if err := createAllocDirs(&c, []runtime.HostMount{{Source: dir, Target: "/alloc"}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"data", "logs", "tmp"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode() != fs.ModeDir|0o777 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	own := c
	if addNomadEnv(&own); own.Env["NOMAD_META_OWNER"] != "ops" || own.Env["NOMAD_CPU_LIMIT"] != "200" || len(c.Env) != 2 {
		t.Errorf("got %v, and the spec has %v", own.Env, c.Env)
	}
}

func TestFieldsOfTheNode(t *testing.T) {
	text := manifest.FieldNodeIP + " " + manifest.FieldNodeArch + " " + manifest.LabelField("rack") + manifest.LabelField("no")
	j := mounter(t, manifest.Service{Containers: []manifest.Container{{Env: map[string]string{"A": text}}}})
	j.cfg.Address, j.Node = "192.0.2.1", state.Node{Platform: "linux/arm/v7", Labels: map[string]string{"rack": "r1"}}
	if got := j.taskFields().Replace(text); got != "192.0.2.1 arm r1" {
		t.Errorf("got %q", got)
	}
}
