// Package tarcopy copies a file or directory as a tar stream, with the path rules of docker cp.
//
// Neither end is trusted. A running container may swap files for links or devices at any time, so all
// access goes through [os.Root] and only regular files are opened. An archive can write only below
// its destination, and never through a link that it brought.
package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
)

// maxName bounds the length of a path in an archive, and so the depth of a tree.
const maxName = 4096

// Place is one end of a copy.
type Place struct {
	// Root is the root directory of a container, in which links are resolved. It is empty for the
	// local machine.
	Root string
	Path string
}

// open resolves all links in dir, and returns a root and the name of dir in it.
func (p Place) open(dir string) (*os.Root, string, error) {
	if p.Root == "" {
		root, err := os.OpenRoot(filepath.Clean(dir))
		return root, ".", err
	}
	resolved, err := securejoin.SecureJoin(p.Root, dir)
	if err != nil {
		return nil, "", err
	}
	root, err := os.OpenRoot(p.Root)
	return root, path.Join(".", strings.TrimPrefix(resolved, p.Root)), err
}

// pathError replaces the system call and the host's path in an error with a name that the user knows.
func pathError(name string, err error) error {
	if err == nil {
		return nil
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

// Pack writes an archive of from. A path that ends in "/." selects the contents of a directory. Links
// are copied as links. Sockets, pipes and devices are skipped.
func Pack(w io.Writer, from Place) error {
	given := filepath.ToSlash(from.Path)
	dir, base := path.Split(given)
	name := topName(given)
	if name == "." {
		dir, base = given, ""
	}
	root, dir, err := from.open(dir)
	if err != nil {
		return pathError(from.Path, err)
	}
	defer root.Close()
	file := path.Join(dir, base)
	if info, err := root.Lstat(file); err != nil {
		return pathError(from.Path, err)
	} else if isSpecial(info) {
		return pathError(from.Path, errSpecial)
	}
	p := packer{root, tar.NewWriter(w)}
	if err := p.add(file, name); err != nil {
		return err
	}
	return p.out.Close()
}

// topName returns the name of the first entry in the archive of a path.
func topName(source string) string {
	if name := path.Base(source); name != "/" && name != ".." {
		return name
	}
	return "."
}

var errSpecial = errors.New("only regular files, directories and symbolic links outside /proc and /sys can be copied")

func isSpecial(info fs.FileInfo) bool { return info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 }

type packer struct {
	root *os.Root
	out  *tar.Writer
}

func (p packer) add(file, name string) error {
	if len(name) > maxName {
		return fmt.Errorf("%.100s…: the path exceeds %d bytes", name, maxName)
	}
	children, err := p.addEntry(file, name)
	if err != nil {
		return pathError(name, err)
	}
	for _, child := range slices.Sorted(slices.Values(children)) {
		err := p.add(path.Join(file, child), path.Join(name, child))
		if err != nil && !errors.Is(err, errSpecial) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (p packer) addEntry(file, name string) (children []string, err error) {
	info, err := p.root.Lstat(file)
	switch {
	case err != nil:
		return nil, err
	case isSpecial(info):
		return nil, errSpecial
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := p.root.Readlink(file)
		if err != nil {
			return nil, err
		}
		return nil, p.writeHeader(name, info, target)
	}
	f, err := openOrdinary(p.root, file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err = f.Stat(); err != nil {
		return nil, err
	}
	if err := p.writeHeader(name, info, ""); err != nil {
		return nil, err
	}
	if info.IsDir() {
		return f.Readdirnames(0)
	}
	if _, err = io.CopyN(p.out, f, info.Size()); errors.Is(err, io.EOF) {
		err = errors.New("the file shrank during the copy; try again")
	}
	return nil, err
}

func (p packer) writeHeader(name string, info fs.FileInfo, link string) error {
	header, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	header.Name, header.Uname, header.Gname = name, "", ""
	return p.out.WriteHeader(header)
}
