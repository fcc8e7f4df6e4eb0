package builder

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const maxManifest = 4 << 20

var mirrorPath = regexp.MustCompile(`^/v2/([^/]+)/(.+)/(manifests|blobs)/([^/]+)$`)

// mirror is a read-only registry with the base images of one build.
type mirror struct {
	token      string // starts each path, because build steps can reach the port too
	images     Images
	registries map[string]bool
	allowed    []string                          // patterns of BuildKit's source policy
	fetch      map[string]func() (string, error) // by repository and tag or digest; returns the digest
	abort      func(error)                       // ends the build
}

func newMirror(refs []string, images Images, fetch func(ref string) (digest string, err error)) *mirror {
	m := &mirror{
		token: strings.ToLower(rand.Text()), images: images,
		registries: map[string]bool{}, fetch: map[string]func() (string, error){},
	}
	for _, ref := range refs {
		named, err := reference.ParseDockerRef(ref) // drops the tag beside a digest
		if err != nil {
			continue // validated on rendering
		}
		version := named.String()[len(named.Name())+1:]
		m.registries[reference.Domain(named)] = true
		m.allowed = append(m.allowed, ref, ref+"@*")
		m.fetch[named.Name()+" "+version] = sync.OnceValues(func() (string, error) { return fetch(ref) })
	}
	return m
}

// sourcePolicy denies BuildKit all images that policy has not reviewed.
func (m *mirror) sourcePolicy() []byte {
	rule := func(action, image string) any {
		return map[string]any{"action": action, "selector": map[string]string{"identifier": "docker-image://" + image}}
	}
	rules := []any{rule("DENY", "*")}
	for _, pattern := range m.allowed {
		rules = append(rules, rule("ALLOW", pattern))
	}
	return manifest.Canonical(map[string]any{"rules": rules})
}

// config returns the tables of buildkitd.toml that lead to the mirror.
func (m *mirror) config(addr net.Addr) string {
	var out strings.Builder
	fmt.Fprintf(&out, "[registry.%q]\nhttp = true\n", addr)
	for _, registry := range state.Keys(m.registries) {
		fmt.Fprintf(&out, "[registry.%q]\nmirrors = [%q]\n", registry, addr.String()+"/"+m.token)
	}
	return out.String()
}

// ServeHTTP implements the pull side of the OCI distribution API.
func (m *mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	parts := mirrorPath.FindStringSubmatch(r.URL.Path)
	if len(parts) == 0 || parts[1] != m.token {
		http.NotFound(w, r)
		return
	}
	repository, isManifest, digest := r.URL.Query().Get("ns")+"/"+parts[2], parts[3] == "manifests", parts[4]
	if fetch := m.fetch[repository+" "+digest]; fetch != nil {
		var err error
		if digest, err = fetch(); err != nil {
			m.abort(fmt.Errorf("%w: %w", errBaseImage, err))
			<-r.Context().Done() // after a response, BuildKit would contact the registry itself
			return
		}
	}
	if !blob.Valid(digest) || m.serveContent(w, r, digest, isManifest) != nil {
		http.NotFound(w, r)
	}
}

// serveContent returns an error only if it has written nothing.
func (m *mirror) serveContent(w http.ResponseWriter, r *http.Request, digest string, isManifest bool) error {
	content, size, err := m.images.Content(r.Context(), digest)
	if err != nil {
		return err
	}
	defer content.Close()
	body, mediaType := io.Reader(content), "application/octet-stream"
	if isManifest {
		var index ocispec.Index
		data, err := io.ReadAll(io.LimitReader(content, maxManifest))
		if err := cmp.Or(err, json.Unmarshal(data, &index)); err != nil {
			return err
		}
		mediaType = ocispec.MediaTypeImageManifest
		if index.Manifests != nil {
			mediaType = ocispec.MediaTypeImageIndex
		}
		body, mediaType = bytes.NewReader(data), cmp.Or(index.MediaType, mediaType)
	}
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	w.Header().Set("Docker-Content-Digest", digest)
	if r.Method != http.MethodHead {
		_, _ = io.Copy(w, body) // BuildKit verifies what it receives
	}
	return nil
}
