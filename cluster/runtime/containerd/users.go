package containerd

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/user"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// userFiles are the user and group lists of an image, or of a running container.
type userFiles struct {
	passwd, group []byte
	etc           fs.FileInfo // the image's /etc directory; nil if it has none
}

// maxUserFile bounds the bytes read from an untrusted passwd or group file.
const maxUserFile = 1 << 20

// imageUsers reads both lists of an image that is mounted at root. Links are followed as a container would, absolute ones too; nothing
// changes below root meanwhile.
func imageUsers(root string) (*userFiles, error) {
	users, err := readUserFiles(func(name string) (*os.File, error) {
		file, err := securejoin.SecureJoin(root, name)
		if err != nil {
			return nil, err
		}
		return os.OpenFile(file, userFileFlags, 0)
	})
	if err == nil {
		users.etc, _ = os.Lstat(filepath.Join(root, "etc"))
	}
	return users, err
}

// runningUsers reads both lists of a running container. The container can change its files concurrently, so links that
// escape its root are not followed.
func runningUsers(pid int) (*userFiles, error) {
	root, err := os.OpenRoot(filepath.Join("/proc", strconv.Itoa(pid), "root"))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return readUserFiles(func(name string) (*os.File, error) { return root.OpenFile(name, userFileFlags, 0) })
}

// userFileFlags keep a named pipe in place of a list from blocking the open.
const userFileFlags = os.O_RDONLY | syscall.O_NONBLOCK

// readUserFiles reads what open finds. A list that is not there, or is no file, is empty.
func readUserFiles(open func(name string) (*os.File, error)) (*userFiles, error) {
	read := func(name string) ([]byte, error) {
		f, err := open(name)
		if err != nil {
			return nil, nil
		}
		defer f.Close()
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
			return nil, err
		}
		return io.ReadAll(io.LimitReader(f, maxUserFile))
	}
	passwd, err := read("etc/passwd")
	if err != nil {
		return nil, err
	}
	group, err := read("etc/group")
	return &userFiles{passwd: passwd, group: group}, err
}

// lookup resolves USER and group_add to numeric IDs, as Docker does: by name or number, with or without a group.
// Without an explicit group, the user's supplementary groups are included.
func (u *userFiles) lookup(name string, groups []string) (specs.User, error) {
	found, err := user.GetExecUser(name, &user.ExecUser{}, bytes.NewReader(u.passwd), bytes.NewReader(u.group))
	if err != nil {
		return specs.User{}, permanent("user %q: %v: use a numeric ID or a name from the image's /etc/passwd and /etc/group", name, err)
	}
	out := specs.User{UID: uint32(found.Uid), GID: uint32(found.Gid)}
	extra, err := user.GetAdditionalGroups(groups, bytes.NewReader(u.group))
	if err != nil {
		return specs.User{}, permanent("group_add %q: %v: use a numeric ID or a name from the image's /etc/group", groups, err)
	}
	seen := map[int]bool{}
	for _, gid := range append(append([]int{found.Gid}, found.Sgids...), extra...) {
		if !seen[gid] {
			seen[gid] = true
			out.AdditionalGids = append(out.AdditionalGids, uint32(gid))
		}
	}
	return out, nil
}

// ResolveUser implements [runtime.UserResolver].
func (r *Runtime) ResolveUser(ctx context.Context, c *manifest.Container, digest string) (uid, gid int, err error) {
	ctx = r.in(ctx)
	img, err := r.facts(ctx, c.Image, digest, c.Platform)
	if err != nil {
		return 0, 0, err
	}
	users, err := r.users(ctx, img)
	if err != nil {
		return 0, 0, err
	}
	found, err := users.lookup(firstOf(c.User, img.config.User), nil)
	return int(found.UID), int(found.GID), err
}
