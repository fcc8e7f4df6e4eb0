package taskrun

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestTemplateKeepsItsContentOnAFullDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts a tmpfs")
	}
	page := os.Getpagesize()
	longer := strings.Repeat("n", 3*page)
	for name, freePages := range map[string]int{"no space": 0, "space for a part": 1} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			j := mounter(t, manifest.Service{})
			must(os.MkdirAll(j.secretsDir(), 0o700))
			must(unix.Mount("tmpfs", j.secretsDir(), "tmpfs", 0, "nr_blocks=16"))
			t.Cleanup(func() { must(unix.Unmount(j.secretsDir(), unix.MNT_DETACH)) })
			c := &manifest.Container{Name: "proxy", Templates: []manifest.FileTemplate{
				{Target: "/etc/upstreams.conf", OnChange: "SIGHUP", Text: "old"},
			}}
			must(j.writeTemplates(c, &manifest.Container{}))
			file, filler := j.templatePath(c, c.Templates[0]), filepath.Join(j.secretsDir(), "filler")
			must(os.WriteFile(filler, make([]byte, (15-freePages)*page), 0o600))

			c.Templates[0].Text = longer
			_, err := j.refreshTemplates(t.Context(), c, runtime.Container{Phase: runtime.Created})
			if !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "/etc/upstreams.conf") {
				t.Errorf("the error lacks the template or the cause: %v", err)
			}
			if got, _ := os.ReadFile(file); string(got) != "old" {
				t.Errorf("the file has %d bytes instead of its old content", len(got))
			}

			must(os.Remove(filler))
			_, err = j.refreshTemplates(t.Context(), c, runtime.Container{Phase: runtime.Created})
			if got, _ := os.ReadFile(file); err != nil || string(got) != longer {
				t.Errorf("with space, the file has %d bytes: %v", len(got), err)
			}
		})
	}
}
