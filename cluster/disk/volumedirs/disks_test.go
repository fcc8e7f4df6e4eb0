package volumedirs

import (
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestFurtherDisk(t *testing.T) {
	mounts := []*mountinfo.Info{
		{Mountpoint: "/", FSType: "btrfs", Source: "/dev/sda1"},
		{Mountpoint: "/subvolume", FSType: "btrfs", Source: "/dev/sda1"},
		{Mountpoint: "/data-root", FSType: "ext4", Source: "/dev/sdb1"},
		{Mountpoint: "/usb", FSType: "ext4", Source: "/dev/sdc1"},
		{Mountpoint: "/archive", FSType: "xfs", Source: "/dev/sdd1"},
		{Mountpoint: "/dev", FSType: "devtmpfs", Source: "udev"},
		{Mountpoint: "/media-library/nas", FSType: "nfs4", Source: "nas:/films"},
		{Mountpoint: "/pool", FSType: "fuse.mergerfs", Source: "/dev/sda1"},
	}
	const none = "no single disk"
	for paths, want := range map[string]string{
		"/apps/wiki": "", "/subvolume": "", "/data-root/volumes/wiki": "", "/media-library/music": "",
		"/usb/wiki": "/dev/sdc1", "/usb/wiki /data-root/wiki /usb/blog": "/dev/sdc1", "/usb/wiki /archive": none,
		"/usb/wiki /pool/wiki": none, "/media-library/nas/new /usb/wiki": none, "/usb/wiki /dev/dri": none,
		"/media-library/nas/new": none, "/media-library": none, "/pool/wiki": none, "/": none,
	} {
		got, ok := furtherDisk(mounts, strings.Fields("/apps/blog "+paths), []string{"/", "/data-root/volumes"})
		if !ok {
			got = none
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", paths, got, want)
		}
	}
	if _, ok := furtherDisk(nil, []string{"/apps"}, []string{"/"}); ok {
		t.Error("a disk is local without a mount table")
	}
}
