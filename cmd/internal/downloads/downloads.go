// Package downloads fetches the input of stacks that is outside their repository: Helm charts from OCI registries and
// HTTP repositories, Git repositories, files and archives. It keeps each by its digest, so that only the first use needs
// the network.
package downloads

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/google/renameio/v2/maybe"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Limits of one download.
const (
	timeout  = 2 * time.Minute
	maxSize  = 32 << 20 // unpacked
	maxIndex = 64 << 20 // of a chart repository
	maxFiles = 10000
)

// keepUnused is how long the cache keeps a download that no rendering has used.
const keepUnused = 180 * 24 * time.Hour

// Cache implements [render.Fetcher]. Its directory can be deleted at any time.
type Cache struct {
	Dir string
	// PlainHTTP lists the hosts, as host:port, that are contacted without TLS. Loopback addresses always are.
	PlainHTTP []string
	// CertDirs may have a subdirectory with the certificates of each host, as for Docker.
	CertDirs []string
}

var digestPattern = regexp.MustCompile(`^(sha256:[0-9a-f]{64}|[0-9a-f]{40}|[0-9a-f]{64})?$`)

// Fetch implements [render.Fetcher].
func (c Cache) Fetch(ctx context.Context, r render.Remote) (got render.Download, err error) {
	if !digestPattern.MatchString(r.Digest) {
		return got, fmt.Errorf("invalid digest %.80q; use sha256:HEX, or a full commit", r.Digest)
	}
	for _, isPartial := range []bool{false, true} {
		if got, err = c.load(c.path(r, r.Digest, isPartial)); err == nil {
			return got, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case r.Kind == render.RemoteGit:
		got, err = c.fetchGit(ctx, r)
	case r.Kind == render.RemoteFile:
		got, err = c.fetchFile(ctx, r)
	case r.Kind == render.RemoteArtifact:
		got, err = c.fetchArtifact(ctx, r)
	case r.Kind == render.RemoteGitArtifact:
		got, err = c.fetchGitArtifact(ctx, r)
	case isOCI(r.URL):
		got, err = c.fetchOCI(ctx, r)
	default:
		got, err = c.fetchIndexed(ctx, r)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no complete response within %s", timeout)
	}
	if err != nil {
		return render.Download{}, err
	}
	return got, c.store(r, got)
}

// path names the cached copy. It includes the source, so that knowing a digest gives no access to a private chart.
func (c Cache) path(r render.Remote, digest string, isPartial bool) string {
	key := []any{r.Source, r.Kind, r.URL, r.Name, digest}
	if isPartial {
		key = append(key, r.Paths)
	}
	return filepath.Join(c.Dir, manifest.Hash(key))
}

func (c Cache) load(file string) (got render.Download, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return got, err
	}
	if sum := sha256.Sum256(data[min(len(data), sha256.Size):]); !bytes.HasPrefix(data, sum[:]) {
		return got, errors.New("the cached copy is damaged")
	}
	_ = os.Chtimes(file, time.Time{}, time.Now()) // it is then kept longer
	err = gob.NewDecoder(bytes.NewReader(data[sha256.Size:])).Decode(&got)
	return got, err
}

func (c Cache) store(r render.Remote, got render.Download) error {
	var data bytes.Buffer
	if err := gob.NewEncoder(&data).Encode(got); err != nil {
		return err
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	entries, _ := os.ReadDir(c.Dir) // they are removed next time
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > keepUnused {
			_ = os.RemoveAll(filepath.Join(c.Dir, e.Name()))
		}
	}
	sum := sha256.Sum256(data.Bytes())
	return maybe.WriteFile(c.path(r, got.Digest, got.IsPartial), append(sum[:], data.Bytes()...), 0o600)
}

func digestOf(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

// verify compares a digest with the expected one, if there is one.
func verify(got, want, whose string) error {
	if want == "" || got == want {
		return nil
	}
	return fmt.Errorf("the content has the digest %s, but %s is %s; if the change is intended, set that digest or "+
		"another version", got, whose, want)
}

// fileSet collects files within the limits.
type fileSet struct {
	files map[string][]byte
	size  int64
	limit int64 // of size; 0 = maxSize
}

func (s *fileSet) add(name string, size int64, read func() ([]byte, error)) (err error) {
	switch s.size += size; {
	case !fs.ValidPath(name):
		return fmt.Errorf("the file %.200q is outside the download's directory", name)
	case s.size > cmp.Or(s.limit, maxSize) || len(s.files) >= maxFiles:
		return fmt.Errorf("it has more than %s or %d files", manifest.Bytes(cmp.Or(s.limit, maxSize)), maxFiles)
	case s.files == nil:
		s.files = map[string][]byte{}
	}
	s.files[name], err = read()
	return err
}
