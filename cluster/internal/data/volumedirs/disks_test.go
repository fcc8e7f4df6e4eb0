package volumedirs

import (
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestAreOnDisksOf(t *testing.T) {
	mounts := []*mountinfo.Info{
		{Mountpoint: "/", FSType: "btrfs", Source: "/dev/sda1"},
		{Mountpoint: "/subvolume", FSType: "btrfs", Source: "/dev/sda1"},
		{Mountpoint: "/data-root", FSType: "ext4", Source: "/dev/sdb1"},
		{Mountpoint: "/usb", FSType: "ext4", Source: "/dev/sdc1"},
		{Mountpoint: "/media-library/nas", FSType: "nfs4", Source: "nas:/films"},
		{Mountpoint: "/pool", FSType: "fuse.mergerfs", Source: "/dev/sda1"},
	}
	for name, want := range map[string]bool{
		"/apps/wiki": true, "/subvolume": true, "/data-root/volumes/wiki": true, "/media-library/music": true,
		"/usb/wiki": false, "/media-library/nas/new": false, "/media-library": false, "/pool/wiki": false, "/": false,
	} {
		if got := areOnDisksOf(mounts, []string{"/apps/blog", name}, []string{"/", "/data-root/volumes"}); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	if areOnDisksOf(nil, []string{"/apps"}, []string{"/"}) {
		t.Error("a disk is local without a mount table")
	}
}
