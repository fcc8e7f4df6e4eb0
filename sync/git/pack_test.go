package git

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/idxfile"
)

func randomText(size int) string {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return string(data)
}

// checkObjects reads every object of an index and compares it with its ID.
func checkObjects(t *testing.T, objects *objectStore, index *idxfile.MemoryIndex) {
	entries, _ := index.Entries()
	for e, err := entries.Next(); err == nil; e, err = entries.Next() {
		o, err := objects.find(e.Hash)
		if err != nil {
			t.Fatal(err)
		}
		r, err := o.open()
		if err != nil {
			t.Fatal(err)
		}
		hasher := plumbing.NewHasher(o.kind, o.size)
		if _, err := io.Copy(hasher, r); err != nil || hasher.Sum() != e.Hash {
			t.Errorf("object %s was read as %s: %v", e.Hash, hasher.Sum(), err)
		}
		r.Close()
	}
}

// The index equals Git's byte for byte, for both kinds of delta. The large file's deltas copy out of order.
func TestPackIndexEqualsGits(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	large := randomText(3 << 19)
	for i := range 4 {
		large = large[2<<19:] + large[1<<19:2<<19] + fmt.Sprint(i) + large[:1<<19]
		files := map[string]string{"large": large, "empty": ""}
		for n := range 30 {
			files[fmt.Sprint("dir/", n)] = randomText(500+40*n) + fmt.Sprint(i)
		}
		b.importFiles(files, "change")
	}
	for _, offsets := range []string{"true", "false"} {
		b.run("", "-c", "repack.useDeltaBaseOffset="+offsets, "repack", "-adfq")
		names, _ := filepath.Glob(filepath.Join(b.Dir, "objects/pack/*.idx"))
		want, _ := os.ReadFile(names[0])
		pack, _ := os.ReadFile(strings.TrimSuffix(names[0], "idx") + "pack")
		if len(pack) > 2*len(large) {
			t.Fatal("Git did not store the large file as deltas")
		}
		dir := t.TempDir()
		err := addPack(t.Context(), dir, bytes.NewReader(pack), Limits{}.withDefaults())
		if got, _ := os.ReadFile(filepath.Join(dir, filepath.Base(names[0]))); !bytes.Equal(got, want) {
			t.Errorf("offset deltas %s: the index differs from Git's: %v", offsets, err)
		}
		objects := openObjects(t.Context(), b.Dir, dir, 1<<30)
		objects.loadPacks()
		checkObjects(t, objects, objects.packs[0].index)
		objects.close()
	}
}

// indexAndRead indexes a pack in file and, if it is valid, reads all its objects back.
func indexAndRead(t *testing.T, file *os.File, pack []byte, limits Limits) error {
	file.Seek(0, io.SeekStart)
	index, err := indexPack(t.Context(), bytes.NewReader(pack), file, limits.withDefaults())
	if index != nil {
		objects := openObjects(t.Context(), filepath.Dir(file.Name()), "", 1<<30)
		objects.packs = []*packFile{{file: file, index: index}}
		checkObjects(t, objects, index)
		objects.root.Close()
	}
	return err
}

func scratchFile(t testing.TB) *os.File {
	file, err := os.Create(filepath.Join(t.TempDir(), "pack"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return file
}

func TestLargeObjectsAreStreamed(t *testing.T) {
	const size = 0xf00000
	base := make([]byte, size)
	id := plumbing.NewHash(gitID("blob", string(base)))
	delta := append(binary.AppendUvarint(binary.AppendUvarint(nil, size), size+1), 1, 'x', 0xc0, size>>16)
	pack := packOf(2, packEntry(7, len(delta), id[:], delta), packEntry(3, size, nil, base))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := indexAndRead(t, scratchFile(t), pack, Limits{})
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; err != nil || used > size/4 {
		t.Errorf("allocated %d bytes for objects of %d: %v", used, size, err)
	}
}

// FuzzPackEntries wraps its input in valid compression and a valid checksum, which FuzzPack rarely gets past.
func FuzzPackEntries(f *testing.F) {
	f.Add([]byte("hello"), []byte{5, 6, 0x90, 5, 1, '!'}, []byte{6, 2, 0x91, 4, 2}, []byte{})
	f.Add([]byte("same"), []byte{4, 4, 0x90, 4}, []byte{4, 0}, packEntry(3, 1, nil, []byte("x")))
	file := scratchFile(f)
	f.Fuzz(func(t *testing.T, base, first, second, raw []byte) {
		id := plumbing.NewHash(gitID("blob", string(base)))
		byID := packEntry(7, len(first), id[:], first)
		entries := [][]byte{byID, packEntry(6, len(second), []byte{byte(len(byID))}, second), packEntry(3, len(base), nil, base)}
		if len(raw) > 0 {
			entries = append(entries, raw)
		}
		err := indexAndRead(t, file, packOf(uint32(len(entries)), entries...), Limits{Object: 1 << 16, Pack: 1 << 16})
		if err != nil && !errors.Is(packError(err), Corrupt) && !errors.Is(err, TooLarge) {
			t.Errorf("unexpected kind of error: %v", err)
		}
	})
}
