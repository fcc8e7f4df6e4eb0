package downloads

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"path"
	"strings"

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
	if got := digestOf(data); got != r.Digest {
		return render.Download{}, fmt.Errorf("the file has the checksum %s, not %s; correct the URL or the checksum", got, r.Digest)
	}
	a := unpacked{fileSet: fileSet{limit: maxArtifact}, executable: map[string]bool{}, links: map[string]string{}}
	u, _ := url.Parse(r.URL) // get has parsed it
	switch name := u.Path; {
	case strings.HasSuffix(name, ".zip"):
		err = a.unzip(data)
	case strings.HasSuffix(name, ".tar"):
		err = a.untar(bytes.NewReader(data))
	case strings.HasSuffix(name, ".tar.gz"), strings.HasSuffix(name, ".tgz"):
		var unzipped io.Reader
		if unzipped, err = gzip.NewReader(bytes.NewReader(data)); err == nil {
			err = a.untar(io.LimitReader(unzipped, 2*maxArtifact))
		}
	case strings.Contains(path.Base(name), ".tar."):
		err = errors.New("only .tar, .tar.gz, .tgz and .zip archives are supported")
	default:
		a.files, a.executable[""] = map[string][]byte{"": data}, true
	}
	if err == nil {
		err = a.checkLinks()
	}
	return render.Download{Digest: r.Digest, Files: a.files, Executable: a.executable, Links: a.links}, err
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
