package volumedirs

import (
	"os"
	"testing"
)

func TestMountPointOfFollowsLinksAndAvoidsFileServers(t *testing.T) {
	root := t.TempDir()
	for link, target := range map[string]string{"data": "disk/apps", "share": root + "/nas", "loop": "loop"} {
		if err := os.Symlink(target, root+"/"+link); err != nil {
			t.Fatal(err)
		}
	}
	types := map[string]string{"/": "ext4", root + "/disk": "xfs", root + "/nas": "nfs4", root + "/pool": "fuse.mergerfs"}
	for name, want := range map[string]string{
		"disk": root + "/disk", "disk/db": root + "/disk", "data/db": root + "/disk", "diskette": "/",
		"nas/films": "", "share/films": "", "pool": "", "loop/db": "",
	} {
		if got := mountPointOf(root+"/"+name, types, maxLinks); got != want {
			t.Errorf("%s is on %q, want %q", name, got, want)
		}
	}
}
