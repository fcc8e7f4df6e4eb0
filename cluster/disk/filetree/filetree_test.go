package filetree

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// describe lists a tree without using the code under test.
func describe(t *testing.T, root string) map[string]string {
	t.Helper()
	files := map[string]string{}
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		must(t, errors.Join(err, unix.Lstat(path, &st)))
		var data []byte
		if d.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		target, _ := os.Readlink(path)
		note := make([]byte, 8)
		_, _ = unix.Lgetxattr(path, "user.note", note)
		files[strings.TrimPrefix(path, root)] = fmt.Sprintf("%o %d:%d links=%d %v %q %q %x",
			st.Mode, st.Uid, st.Gid, st.Nlink, st.Mtim, target, note, checksum(data))
		return err
	}))
	return files
}

func expectSame(t *testing.T, src, dst string) {
	t.Helper()
	if diff := cmp.Diff(describe(t, src), describe(t, dst)); diff != "" {
		t.Errorf("the copy differs:\n%s", diff)
	}
}

func sampleTree(t *testing.T) (src, dst string) {
	t.Helper()
	src = t.TempDir()
	shell(t, src, `mkdir -p dir/empty; echo a >dir/a; ln dir/a hard; ln -s ../nowhere link; mkfifo pipe; : >empty
		echo b >"$(printf 'odd\377\nname')"; seq 500000 >big; echo c >program
		truncate -s 4M sparse; echo middle >>sparse; truncate -s 8M sparse
		if [ "$(id -u)" = 0 ]; then chown -h 999:998 . program link; fi; chmod 6755 program; chmod 1770 dir`)
	must(t, unix.Setxattr(src+"/dir", "user.note", []byte("dir"), 0))
	must(t, unix.Setxattr(src+"/big", "user.note", []byte("file"), 0))
	return src, filepath.Join(t.TempDir(), "copy")
}

func TestCopy(t *testing.T) {
	src, dst := sampleTree(t)
	must(t, Copy(t.Context(), src, dst))
	expectSame(t, src, dst)
	var st unix.Stat_t
	if must(t, unix.Stat(dst+"/sparse", &st)); st.Blocks*512 > 3<<20 {
		t.Errorf("the sparse file takes %d blocks", st.Blocks)
	}
	if err := Copy(t.Context(), src, dst); !errors.Is(err, fs.ErrExist) {
		t.Errorf("copy onto an existing tree: %v", err)
	}
	if err := Copy(t.Context(), src+"/missing", dst+"2"); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("copy of a missing tree: %v", err)
	}
}

func TestLaterPassesSendOnlyTheDifference(t *testing.T) {
	src, dst := sampleTree(t)
	var sender Sender
	pass := func(p Pass) (sent int, verified int64) {
		var stream bytes.Buffer
		must(t, sender.Send(t.Context(), &stream, src, p))
		sent = stream.Len()
		must(t, (&Receiver{Progress: func(n int64) { verified += n }}).Receive(&stream, dst))
		expectSame(t, src, dst)
		return sent, verified
	}
	pass(Pass{Live: true})
	must(t, unix.Removexattr(src+"/big", "user.note"))
	shell(t, src, `cp -p big time; printf X | dd of=big conv=notrunc; touch -r time big; rm time
		rm hard link empty pipe; echo new >hard; mkdir link; ln big link/big; ln -s dir empty
		rmdir dir/empty; echo file >dir/empty; truncate -s 0 sparse; truncate -s 6M sparse`)
	if sent, _ := pass(Pass{Settled: time.Now().Add(time.Hour)}); sent > blockSize+10_000 {
		t.Errorf("one changed block took %d bytes", sent)
	}
	if _, verified := pass(Pass{}); verified != 0 {
		t.Errorf("%d bytes of settled files were read again", verified)
	}
}

func TestReceiverRejectsBadStreams(t *testing.T) {
	outside := t.TempDir()
	of := func(path string, mode uint32) entry {
		return entry{Path: path, Meta: filecopy.Metadata{Mode: mode | 0o777, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}}
	}
	link, hard := of("link", unix.S_IFLNK), of("hard", unix.S_IFREG)
	link.Meta.Target, hard.LinkTo = outside, "../other"
	for name, tt := range map[string]struct {
		want     string
		messages []any
	}{
		"parent directory": {"invalid", []any{of("../x", unix.S_IFDIR)}},
		"through a link":   {"invalid", []any{link, of("link/x", unix.S_IFDIR)}},
		"replaced parent":  {"invalid", []any{of("link", unix.S_IFDIR), link}},
		"hard link out":    {"invalid", []any{hard}},
		"wrong checksum":   {"verification", []any{of("f", unix.S_IFREG), block{Length: 1, Data: []byte("x")}}},
		"truncated":        {"interrupted", []any{of("f", unix.S_IFREG)}},
	} {
		var stream bytes.Buffer
		enc := gob.NewEncoder(&stream)
		for _, m := range append([]any{of(".", unix.S_IFDIR)}, tt.messages...) {
			must(t, enc.Encode(m))
		}
		if err := new(Receiver).Receive(&stream, t.TempDir()); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
	if files := describe(t, outside); len(files) != 1 {
		t.Errorf("written outside the tree: %v", files)
	}
}
