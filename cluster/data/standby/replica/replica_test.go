package replica

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// pair is two trees with their copy.
type pair struct {
	t       *testing.T
	roots   []string
	source  Source
	copy    Copy
	indexes []*filetree.Index
	late    func() // runs between the live part of a pass and its pause
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newPair(t *testing.T, target string) *pair {
	p := &pair{t: t, roots: []string{t.TempDir(), t.TempDir()}, late: func() {}}
	p.copy = Copy{Dir: target + "/state", Trees: []string{target + "/a", target + "/b"}}
	p.source = Source{SpoolDir: t.TempDir()}
	p.source.Pause = func(ctx context.Context, f func(context.Context) error) (time.Duration, error) {
		p.late()
		return time.Millisecond, f(ctx)
	}
	for _, root := range p.roots {
		p.source.Trees = append(p.source.Trees, func(f func(string) error) error { return f(root) })
	}
	must(p.copy.Recover())
	p.rescan()
	return p
}

// rescan takes the indexes from the copy, as after a restart of the sender.
func (p *pair) rescan() {
	p.indexes = nil
	for _, index := range must(p.copy.Scan(p.t.Context())) {
		var wire bytes.Buffer
		must(0, index.Encode(gob.NewEncoder(&wire)))
		p.indexes = append(p.indexes, must(filetree.DecodeIndex(gob.NewDecoder(&wire))))
	}
}

func (p *pair) send() ([]byte, []*filetree.Index, error) {
	var wire bytes.Buffer
	p.source.Asked = time.Now()
	next, err := p.source.Send(p.t.Context(), &wire, "boundary0123456789", p.indexes)
	return wire.Bytes(), next, err
}

func (p *pair) receive(wire []byte) error {
	return p.copy.Receive(bytes.NewReader(wire), "boundary0123456789", time.Now())
}

// pass copies the trees, and returns the number of bytes sent.
func (p *pair) pass() int {
	p.t.Helper()
	wire, next, err := p.send()
	must(0, errors.Join(err, p.receive(wire)))
	p.indexes = next
	p.expect(describe(p.roots))
	return len(wire)
}

func (p *pair) expect(want string) {
	p.t.Helper()
	if stamp, err := p.copy.Recover(); err != nil || stamp.Taken.IsZero() {
		p.t.Fatalf("the copy is not usable: %v", err)
	}
	if got := describe(p.copy.Trees); got != want {
		p.t.Fatalf("the copy has\n%s\nwant\n%s", got, want)
	}
}

func describe(roots []string) string {
	var out strings.Builder
	for _, root := range roots {
		must(0, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			if fmt.Fprintln(&out, path[len(root):], info.Mode()); info.Mode().IsRegular() {
				fmt.Fprintf(&out, " %x\n", sha256.Sum256(must(os.ReadFile(path))))
			}
			return err
		}))
	}
	return out.String()
}

func writeRandom(rng *rand.Rand, name string, offset int64, size int) {
	f := must(os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600))
	defer f.Close()
	data := make([]byte, size)
	must(rand.NewChaCha8([32]byte{byte(rng.Int()), byte(rng.Int()), byte(rng.Int())}).Read(data))
	must(f.WriteAt(data, offset))
}

// change makes a few random changes. Those that the current files do not allow are skipped.
func (p *pair) change(rng *rand.Rand) {
	for range 5 {
		root := p.roots[rng.IntN(2)]
		name, other := fmt.Sprint(root, "/", rng.IntN(4)), fmt.Sprint(root, "/", rng.IntN(4))
		switch rng.IntN(8) {
		case 0:
			os.Remove(name)
		case 1:
			os.Rename(name, other)
		case 2:
			os.Link(name, other)
		case 3:
			os.Truncate(name, rng.Int64N(3<<20))
		case 4:
			os.WriteFile(name, make([]byte, rng.IntN(50_000)), 0o600)
		default:
			writeRandom(rng, name, rng.Int64N(3<<rng.IntN(21)), rng.IntN(40_000))
		}
	}
}

func TestCopyIsAlwaysOneCompletePass(t *testing.T) {
	t.Parallel()
	rng, p := rand.New(rand.NewPCG(1, 1)), newPair(t, t.TempDir())
	p.late = func() { p.change(rng) }
	p.pass()
	for round := range 12 {
		before := describe(p.copy.Trees)
		p.change(rng)
		wire, next, err := p.send()
		must(0, err)
		if p.receive(wire[:rng.IntN(len(wire)-40)]) == nil {
			t.Fatal("an interrupted pass was accepted")
		}
		p.expect(before)

		// The receiver crashes in the middle of the first part.
		must(0, p.receive(wire))
		part := must(os.ReadFile(p.copy.file(journalName, "0")))
		new(filetree.Receiver).Receive(bytes.NewReader(part[:rng.IntN(len(part)+1)]), p.copy.Trees[0])
		p.expect(describe(p.roots))
		if p.indexes = next; round%4 == 0 {
			p.rescan()
		}
	}
}

func TestPassSendsChangedPagesOnly(t *testing.T) {
	t.Parallel()
	const size, page = 16 << 20, 4096
	rng, p := rand.New(rand.NewPCG(1, 2)), newPair(t, t.TempDir())
	writeRandom(rng, p.roots[0]+"/db", 0, size)
	p.pass()
	for _, prepare := range []func(){func() {}, p.rescan} {
		prepare()
		for range size / page / 100 {
			writeRandom(rng, p.roots[0]+"/db", rng.Int64N(size/page)*page, page)
		}
		if sent := p.pass(); sent > size/20 {
			t.Errorf("sent %d of %d bytes after 1%% changed", sent, size)
		}
	}
}

// A second write to a dirty mapped page changes no timestamp.
func TestPassSeesWritesThroughAMapping(t *testing.T) {
	t.Parallel()
	p := newPair(t, t.TempDir())
	f := must(os.Create(p.roots[0] + "/db"))
	defer f.Close()
	must(0, f.Truncate(4096))
	mapped := must(unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED))
	defer unix.Munmap(mapped)
	mapped[0]++
	time.Sleep(2100 * time.Millisecond) // only files older than the coarsest timestamps are ever skipped
	p.late = func() { mapped[0]++ }
	p.pass()
	p.pass()
}

func TestFailedPauseKeepsTheCopyAndSaysWhy(t *testing.T) {
	t.Parallel()
	p := newPair(t, t.TempDir())
	p.pass()
	before := describe(p.roots)
	must(0, os.WriteFile(p.roots[0]+"/new", []byte("x"), 0o600))
	p.source.Pause = func(context.Context, func(context.Context) error) (time.Duration, error) {
		return 0, errors.New("too\nslow")
	}
	wire, _, _ := p.send()
	if err := p.receive(wire); err == nil || err.Error() != "too\nslow" {
		t.Errorf("got %v, want the sender's error", err)
	}
	p.expect(before)
}

func TestDamagedCopyIsGivenUpAndRepaired(t *testing.T) {
	t.Parallel()
	p := newPair(t, t.TempDir())
	writeRandom(rand.New(rand.NewPCG(1, 3)), p.roots[0]+"/db", 0, 1<<20)
	p.pass()
	must(0, os.Truncate(p.copy.Trees[0]+"/db", 1))
	wire, _, err := p.send()
	must(0, errors.Join(err, p.receive(wire)))
	if stamp, err := p.copy.Recover(); err == nil || !stamp.Taken.IsZero() {
		t.Fatalf("a damaged copy is offered as %+v", stamp)
	}
	p.rescan()
	p.pass()
}

func TestFullDiskKeepsTheCopy(t *testing.T) {
	t.Parallel()
	target := t.TempDir()
	if err := unix.Mount("small", target, "tmpfs", 0, "size=4m"); err != nil {
		t.Skipf("mounting a small disk needs root: %v", err)
	}
	defer unix.Unmount(target, unix.MNT_DETACH)
	rng, p := rand.New(rand.NewPCG(1, 4)), newPair(t, target)
	writeRandom(rng, p.roots[0]+"/db", 0, 1<<20)
	p.pass()
	before := describe(p.roots)
	for _, size := range []int{2 << 20, 8 << 20} { // room for the journal only, and for neither
		writeRandom(rng, p.roots[0]+"/db", 0, size)
		wire, _, _ := p.send()
		if err := p.receive(wire); err == nil || !strings.Contains(err.Error(), "no space left") {
			t.Errorf("%d bytes: got %v, want a full disk", size, err)
		}
		p.expect(before)
	}
}

func TestSenderNeedsItsDiskOnlyForALargePause(t *testing.T) {
	p, rng := newPair(t, t.TempDir()), rand.New(rand.NewPCG(1, 2))
	usable, size := p.source.SpoolDir, 1<<20
	p.source.SpoolDir = "/dev/null/spool"
	p.late = func() {
		for _, root := range p.roots {
			writeRandom(rng, root+"/file", 0, size)
		}
	}
	p.pass()
	p.expect(describe(p.roots))
	size = spoolMemory * 2 / 3
	if _, _, err := p.send(); err == nil {
		t.Error("a large pause is held in memory")
	}
	p.source.SpoolDir = usable
	p.pass()
	p.expect(describe(p.roots))
}

func TestOlderCopyIsNotInstalled(t *testing.T) {
	c, taken := Copy{Dir: filepath.Join(t.TempDir(), "copy")}, time.Unix(100, 0)
	if err := c.CheckTaken(taken); err != nil {
		t.Errorf("after an installation: %v", err)
	}
	if err := c.Adopt(nil, volumes.StandbyCopy{Taken: taken}); err != nil {
		t.Fatal(err)
	}
	if same, later := c.CheckTaken(taken), c.CheckTaken(taken.Add(time.Second)); same != nil || later == nil {
		t.Errorf("got %v for the accepted copy and %v for an older one", same, later)
	}
}
