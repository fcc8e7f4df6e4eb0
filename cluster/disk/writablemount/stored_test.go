package writablemount

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func storedFile(name, text string) StoredFile {
	return StoredFile{Name: name, Mode: 0o600, Open: func() ([]byte, error) { return []byte(text), nil }}
}

func (n *node) storing(committed files, name, text string) Version {
	v := n.version(committed)
	v.Stored = []StoredFile{storedFile(name, text)}
	return v
}

func TestAStoredFileIsNoWrite(t *testing.T) {
	n := newNode(t)
	dir := n.run("t1", n.storing(files{"app.conf": "1"}, "auth/passwd", "a"))
	n.want(dir, files{"app.conf": "1", "auth/passwd": "a"})
	if mode := stat(t, filepath.Join(dir, "auth/passwd")).Mode(); mode != 0o600 {
		t.Errorf("the mode is %v", mode)
	}

	dir = n.create("t2", n.storing(files{"app.conf": "2"}, "auth/passwd", "b"))
	n.remove("t1")
	n.start("t2")
	n.want(dir, files{"app.conf": "2", "auth/passwd": "b"})
	if all := n.sweep(true); len(all) > 0 {
		t.Errorf("the copy counts as data: %+v", all)
	}

	n.remove("t2")
	n.want(n.run("t3", n.version(files{"app.conf": "2"})), files{"app.conf": "2"})
}

func TestOnlyAChangedValueReplacesTheFileOfANode(t *testing.T) {
	n, committed := newNode(t), files{"app.conf": "1"}
	dir := n.run("t1", n.version(committed))
	write(t, dir, files{"acme.json": "renewed"})
	for i, step := range []struct{ stored, want, written string }{
		{"stale", "renewed", ""},
		{"stale", "renewed", ""},
		{"new", "new", "broken"},
		{"stale", "renewed", ""}, // a rollback
	} {
		n.remove(fmt.Sprint("t", i+1))
		n.run(fmt.Sprint("t", i+2), n.storing(committed, "acme.json", step.stored))
		n.want(dir, files{"app.conf": "1", "acme.json": step.want})
		if step.written != "" {
			write(t, dir, files{"acme.json": step.written})
		}
	}
	if got := n.replaced(); !slices.Equal(got, []string{"broken"}) {
		t.Errorf("set aside are %q", got)
	}
}

func TestALateWriteToAStoredFileIsKept(t *testing.T) {
	for value, want := range map[string]string{"a": "edited", "b": "b"} {
		n := newNode(t)
		old := n.run("t1", n.storing(files{"app.conf": "1"}, "passwd", "a"))
		dir := n.create("t2", n.storing(files{"app.conf": "2"}, "passwd", value))
		write(t, old, files{"passwd": "edited"})
		n.remove("t1")
		n.start("t2")
		n.want(dir, files{"app.conf": "2", "passwd": want})
		if got := n.replaced(); slices.Contains(got, "edited") != (want != "edited") {
			t.Errorf("value %s: set aside are %q", value, got)
		}
	}
}

func TestAStoredFileThatIsMountedAlone(t *testing.T) {
	n, dir := newNode(t), t.TempDir()
	n.key = Key{Stack: "shop", Source: "acme.json"}
	root, err := os.OpenRoot(dir)
	check(t, err)
	defer root.Close()
	place := func(text string, user *Owner, want string) {
		t.Helper()
		check(t, n.store.PlaceFile(n.key, root, storedFile("acme.json", text), user))
		n.want(dir, files{"acme.json": want})
	}
	check(t, root.Mkdir("acme.json", 0o755)) // an earlier task started without the file
	place("first", &Owner{}, "first")
	before := stat(t, filepath.Join(dir, "acme.json"))
	write(t, dir, files{"acme.json": "renewed"})
	place("first", nil, "renewed")
	place("second", &Owner{}, "renewed")
	place("second", nil, "second")
	place("first", nil, "renewed")
	if !os.SameFile(before, stat(t, filepath.Join(dir, "acme.json"))) {
		t.Error("a container would still see the former file")
	}
}
