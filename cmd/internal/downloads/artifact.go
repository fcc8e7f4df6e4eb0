package downloads

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/render"
)

// maxArtifact limits an artifact, both packed and unpacked.
const maxArtifact = 100 << 20

// fetchArtifact downloads a file, and unpacks it if its name says that it is an archive.
func (c Cache) fetchArtifact(ctx context.Context, r render.Remote) (render.Download, error) {
	data, err := c.get(ctx, r, r.URL, maxArtifact)
	if err != nil {
		return render.Download{}, err
	}
	for _, want := range []string{r.Version, r.Digest} {
		if got := checksumLike(want, data); got != want {
			return render.Download{}, fmt.Errorf("the file has the checksum %s, not %s; correct the URL or the checksum, "+
				"or set this one if the file has changed since its first download", got, want)
		}
	}
	a := newUnpacked()
	u, _ := url.Parse(r.URL) // get has parsed it
	name := u.Path
	if r.Name != "" {
		name = "." + r.Name
	}
	switch {
	case strings.HasSuffix(name, ".zip"):
		err = a.unzip(data)
	case strings.HasSuffix(name, ".tar"):
		err = a.untar(bytes.NewReader(data))
	case strings.HasSuffix(name, ".tar.gz"), strings.HasSuffix(name, ".tgz"):
		var unzipped io.Reader
		if unzipped, err = gzip.NewReader(bytes.NewReader(data)); err == nil {
			err = a.untar(io.LimitReader(unzipped, 2*maxArtifact))
		}
	case strings.Contains(path.Base(name), ".tar."), r.Name != "" && r.Name != "false" && r.Name != "0":
		err = errors.New("only .tar, .tar.gz, .tgz and .zip archives are supported")
	default:
		a.files, a.executable[""] = map[string][]byte{"": data}, true
	}
	if err == nil {
		err = a.checkLinks()
	}
	return render.Download{Digest: digestOf(data), Files: a.files, Executable: a.executable, Links: a.links}, err
}

// checksumLike returns the checksum of data with the algorithm of another one, or "" if that is empty.
func checksumLike(other string, data []byte) string {
	switch kind, _, _ := strings.Cut(other, ":"); kind {
	case "":
		return ""
	case "md5":
		return fmt.Sprintf("md5:%x", md5.Sum(data)) //nolint:gosec // the job chose it, and the pin is SHA-256
	case "sha1":
		return fmt.Sprintf("sha1:%x", sha1.Sum(data)) //nolint:gosec // as above
	case "sha512":
		return fmt.Sprintf("sha512:%x", sha512.Sum512(data))
	}
	return digestOf(data)
}

// fetchGitArtifact downloads one directory of a commit, and fails if it cannot get all of it.
func (c Cache) fetchGitArtifact(ctx context.Context, r render.Remote) (got render.Download, _ error) {
	a := newUnpacked()
	err := c.visitCommit(ctx, r, maxArtifact, func(co *git.Checkout) error {
		got.Digest = co.Commit
		for _, p := range co.Problems {
			if r.Name == "." || strings.HasPrefix(p.Path+"/", r.Name+"/") {
				return fmt.Errorf("%s cannot be part of an artifact (%s); name a directory without it, after //", p.Path, p.Kind)
			}
		}
		tree, err := fs.Sub(os.DirFS(co.Dir), r.Name)
		if info, _ := fs.Stat(os.DirFS(co.Dir), r.Name); err != nil || info == nil || !info.IsDir() {
			return fmt.Errorf("commit %.8s has no directory %.200q", co.Commit, r.Name)
		}
		return cmp.Or(a.addTree(tree), a.checkLinks())
	})
	got.Files, got.Executable, got.Links = a.files, a.executable, a.links
	return got, err
}

func (a *unpacked) addTree(tree fs.FS) error {
	return fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		if e.Type() == fs.ModeSymlink {
			link, err := fs.ReadLink(tree, name)
			if err != nil {
				return err
			}
			return a.addEntry(name, e.Type(), 0, link, strings.NewReader(""))
		}
		file, err := tree.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			return err
		}
		return a.addEntry(name, info.Mode(), info.Size(), "", file)
	})
}

func newUnpacked() *unpacked {
	return &unpacked{fileSet: fileSet{limit: maxArtifact}, executable: map[string]bool{}, links: map[string]string{}}
}

// unpacked collects the entries of an archive in memory. A link also has an empty file.
type unpacked struct {
	fileSet
	executable map[string]bool
	links      map[string]string
}

func (a *unpacked) addEntry(name string, mode fs.FileMode, size int64, link string, content io.Reader) error {
	switch name = path.Clean(name); {
	case mode.IsDir() && fs.ValidPath(name):
		return nil
	case mode.Type() == fs.ModeSymlink:
		a.links[name] = link
	case mode.Type()&^fs.ModeDir != 0 || link != "" || size < 0:
		return fmt.Errorf("%.200q is neither a file, a directory nor a symbolic link", name)
	}
	a.executable[name] = mode&0o111 != 0
	return a.add(name, size, func() ([]byte, error) { return io.ReadAll(io.LimitReader(content, size)) })
}

func (a *unpacked) untar(r io.Reader) error {
	for entries := tar.NewReader(r); ; {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil && header.Typeflag != tar.TypeXGlobalHeader {
			err = a.addEntry(header.Name, header.FileInfo().Mode(), header.Size, header.Linkname, entries)
		}
		if err != nil {
			return fmt.Errorf("unpack the archive: %w", err)
		}
	}
}

func (a *unpacked) unzip(data []byte) error {
	entries, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	for i := 0; err == nil && i < len(entries.File); i++ {
		f := entries.File[i]
		var content io.ReadCloser
		if content, err = f.Open(); err != nil {
			break
		}
		var link []byte
		if f.Mode().Type() == fs.ModeSymlink {
			link, _ = io.ReadAll(io.LimitReader(content, 4096)) // checkLinks judges what was read
		}
		err = errors.Join(a.addEntry(f.Name, f.Mode(), int64(f.UncompressedSize64), string(link), content), content.Close())
	}
	if err != nil {
		return fmt.Errorf("unpack the archive: %w", err)
	}
	return nil
}

// checkLinks refuses a link that leaves the archive, and an entry below a link or a file.
func (a *unpacked) checkLinks() error {
	for name := range a.files {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			if _, isEntry := a.files[dir]; isEntry {
				return fmt.Errorf("%.200q is below %.200q, which is not a directory", name, dir)
			}
		}
		target, isLink := a.links[name]
		// A clean target has .. only at its start, so no other link can change where those lead.
		if isLink && (path.IsAbs(target) || path.Clean(target) != strings.TrimPrefix(target, "./") ||
			!fs.ValidPath(path.Join(path.Dir(name), target))) {
			return fmt.Errorf("the link %.200q leads outside the download's directory", name)
		}
	}
	return nil
}
