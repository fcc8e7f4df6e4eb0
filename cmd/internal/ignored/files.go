package ignored

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file finds the ignored files that a stack's services would see under Compose. It never opens data: a path
// without committed files that a service of any stack can write to.

// maxFiles limits the stored files of a stack.
const maxFiles = 100

// File is an ignored file that a service mounts.
type File struct {
	Path string // in the repository
	// Set holds the file for its stack. It is empty if Obstacle says why it cannot be stored.
	Set        manifest.VariableSet
	Obstacle   string
	IsWritable bool // the node may have a copy of its own
}

// Files returns the files of a stack in the work tree at root, in which Git ignores the given paths; see [List].
func Files(root string, ignored []string, s *render.StackSurvey) ([]File, error) {
	tree, err := os.OpenRoot(root)
	if err != nil {
		return nil, err
	}
	defer tree.Close()
	f := finder{tree: tree, stack: s, ignored: map[string]bool{}}
	for _, name := range ignored {
		f.ignored[path.Clean(name)] = true
	}
	for _, m := range s.Mounts {
		info, err := tree.Stat(m.Path)
		switch {
		case err != nil || m.IsForeign || f.isData(m.Path, true):
		case info.Mode().IsRegular() && f.isIgnored(m.Path):
			f.add(m.Path)
		case info.IsDir() && (m.IsCommitted || !f.isData(m.Path, false)):
			f.search(m.Path, m.Path)
		}
	}
	slices.SortFunc(f.files, func(a, b File) int { return strings.Compare(a.Path, b.Path) })
	return f.files, nil
}

type finder struct {
	tree    *os.Root
	stack   *render.StackSurvey
	ignored map[string]bool
	files   []File
	isFull  bool
}

func (f *finder) isIgnored(name string) bool {
	for ; name != "."; name = path.Dir(name) {
		if f.ignored[name] {
			return true
		}
	}
	return false
}

// isData reports whether a path is data, or with onlyBelow, whether it is inside a data directory.
func (f *finder) isData(name string, onlyBelow bool) bool {
	return slices.ContainsFunc(f.stack.DataPaths, func(data string) bool {
		isItself := data == name
		return manifest.IsWithin(name, data) && (!isItself || !onlyBelow)
	})
}

func (f *finder) isWritable(name string) bool {
	return slices.ContainsFunc(f.stack.Mounts, func(m render.MountedPath) bool {
		return m.IsWritable && manifest.IsWithin(name, m.Path)
	})
}

// search adds the ignored files below a directory of a mount. Where a program can write, it takes only those beside
// committed files, and those that a .gitignore names.
func (f *finder) search(mount, dir string) {
	entries, err := fs.ReadDir(f.tree.FS(), dir)
	isWritable := f.isWritable(dir)
	if err != nil && !isWritable {
		f.files = append(f.files, File{Path: dir, Obstacle: unreadable(err)})
	}
	hasCommitted := dir == mount || slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !f.isIgnored(path.Join(dir, e.Name())) && !slices.Contains([]string{".gitignore", ".gitkeep", ".keep"}, e.Name())
	})
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		isNamed := slices.ContainsFunc(f.stack.NamedFiles, func(file string) bool { return manifest.IsWithin(file, name) })
		isOthers := f.isData(name, false) || slices.Contains(f.stack.EnvFiles, name)
		mayBeData := isWritable && !isNamed
		switch {
		case f.isFull || isOthers || manifest.IsToolPath(strings.TrimPrefix(name, mount+"/")):
		case e.IsDir() && (!mayBeData || !f.isIgnored(name)):
			f.search(mount, name)
		case e.Type().IsRegular() && f.isIgnored(name) && (!mayBeData || hasCommitted):
			f.add(name)
		}
	}
}

func (f *finder) add(name string) {
	file := File{Path: name, IsWritable: f.isWritable(name)}
	isKnown := slices.ContainsFunc(f.files, func(other File) bool { return other.Path == name })
	isProgramState := file.IsWritable && (isDatabaseName(name) || manifest.IsToolPath(path.Base(name)))
	if f.isFull || isKnown || isProgramState {
		return
	}
	content, info, err := f.read(name)
	switch {
	case file.IsWritable && strings.HasPrefix(string(content), "SQLite format 3\x00"):
		return
	case len(f.files) == maxFiles:
		f.isFull = true
		file.Obstacle = fmt.Sprintf("the stack has more than %d such files; mount the rest from a host path", maxFiles)
	case err != nil:
		file.Obstacle = unreadable(err)
	case len(content) > manifest.MaxSecret:
		file.Obstacle = "it is larger than " + manifest.Bytes(manifest.MaxSecret).String() + "; mount it from a host path"
	default:
		fromStack, _ := filepath.Rel(f.stack.Dir, name) // both are relative
		file.Set = manifest.NewStoredFile(f.stack.Name, filepath.ToSlash(fromStack), content, 0o644)
		setAttributes(&file.Set.Variables[0], info)
	}
	f.files = append(f.files, file)
}

func unreadable(err error) string {
	if inner, ok := errors.AsType[*fs.PathError](err); ok {
		err = inner.Err
	}
	return fmt.Sprintf("it cannot be read (%v); run the command as its owner", err)
}

// read returns up to one byte more than can be stored.
func (f *finder) read(name string) ([]byte, fs.FileInfo, error) {
	file, err := f.tree.Open(name)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, nil, err
	}
	content, err := io.ReadAll(io.LimitReader(file, manifest.MaxSecret+1))
	return content, info, err
}

// setAttributes keeps the mode and owner of a private file, because programs check them. Others get the modes of Git,
// so that the umask of a machine changes nothing.
func setAttributes(v *manifest.Variable, info fs.FileInfo) {
	switch mode := uint32(info.Mode().Perm()); {
	case mode&0o004 == 0:
		v.Mode = mode | 0o400
		v.UID, v.GID = ownerOf(info)
	case mode&0o100 != 0:
		v.Mode = 0o755
	}
}

var databaseEndings = []string{".db", ".sqlite", ".sqlite3", ".rdb", ".aof", "-wal", "-shm", "-journal", ".pid", ".lock"}

// isDatabaseName reports whether a file is named like a database, or like the state of a running program.
func isDatabaseName(name string) bool {
	return slices.ContainsFunc(databaseEndings, func(ending string) bool { return strings.HasSuffix(name, ending) })
}
