package git

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

const (
	lfsMediaType   = "application/vnd.git-lfs+json"
	maxLFSResponse = 4 << 20
)

// lfsLink is a URL with the headers that authorize a request to it.
type lfsLink struct {
	Href   string
	Header map[string]string
}

type lfsObject struct {
	OID     string
	Actions struct{ Download lfsLink }
}

// lfsServer speaks the batch API of Git LFS with the basic transfer adapter.
type lfsServer struct {
	*httpTransport
	header  map[string]string // from git-lfs-authenticate
	objects []lfsObject       // of the last batch
}

// connectLFS finds the LFS server of a repository. configured is lfs.url of its .lfsconfig.
func (o origin) connectLFS(ctx context.Context, configured string, limits Limits) (*lfsServer, error) {
	var link lfsLink
	switch {
	case configured != "":
		link.Href = configured
	case o.loc.scheme == schemeSSH:
		if err := o.authenticateLFS(ctx, limits, &link); err != nil {
			return nil, err
		}
	default:
		link.Href = strings.TrimSuffix(o.loc.String(), ".git") + ".git/info/lfs"
	}
	loc, err := parseURL(link.Href)
	if err != nil || (loc.scheme != schemeHTTPS && loc.scheme != schemeHTTP) {
		return nil, fail(InvalidSource, "the URL of the LFS server is invalid",
			"set lfs.url in .lfsconfig to an https URL")
	}
	server := origin{Spec{Auth: Auth{CA: o.spec.Auth.CA}}, loc}
	if isFromSSH := configured == "" && o.loc.scheme == schemeSSH; !isFromSSH || !isLoopback(loc.host) {
		if server, err = o.at(loc); err != nil {
			return nil, err
		}
	}
	r, err := openHTTP(server.spec, server.loc, limits)
	if err != nil {
		return nil, err
	}
	s := &lfsServer{httpTransport: r, header: link.Header}
	r.client.CheckRedirect = s.checkRedirect
	return s, r.renewToken(ctx)
}

// authenticateLFS requests the address of the LFS server and a temporary token over SSH.
func (o origin) authenticateLFS(ctx context.Context, limits Limits, link *lfsLink) error {
	r, err := openSSH(o.spec, o.loc, limits)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.connect(ctx, "git-lfs-authenticate '%s' download"); err != nil {
		return err
	}
	if err := json.NewDecoder(io.LimitReader(r.stdout, maxLFSResponse)).Decode(link); err != nil {
		return r.diagnose(ctx, streamError(err))
	}
	return nil
}

func isSameOrigin(a, b *url.URL) bool {
	return a.Scheme == b.Scheme && strings.EqualFold(a.Host, b.Host)
}

// checkRedirect follows redirects to object storage, without any header.
func (s *lfsServer) checkRedirect(req *http.Request, via []*http.Request) error {
	if !isSameOrigin(req.URL, via[0].URL) {
		req.Header = http.Header{"User-Agent": {agentName}}
	}
	if len(via) >= 5 {
		return fail(Unreachable, "the LFS server redirects in a loop", "")
	}
	return s.checkScheme(req.URL)
}

func (s *lfsServer) checkScheme(u *url.URL) error {
	if u.Scheme != string(schemeHTTPS) && u.Scheme != s.base.Scheme {
		return fail(Unreachable, "the LFS server refers to a URL without https", "correct the server's public URL")
	}
	return nil
}

func (s *lfsServer) do(ctx context.Context, method string, link lfsLink, body []byte) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, link.Href, bytes.NewReader(body))
	if err != nil {
		return nil, fail(Unreachable, "the LFS server refers to an invalid URL", "")
	}
	if err := s.checkScheme(req.URL); err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", agentName)
	if body != nil {
		req.Header.Set("Accept", lfsMediaType)
		req.Header.Set("Content-Type", lfsMediaType)
	}
	if s.user != "" && isSameOrigin(req.URL, s.base) {
		s.authorize(req)
	}
	for name, value := range link.Header {
		req.Header.Set(name, value)
	}
	res, err := s.client.Do(req)
	if err != nil {
		return nil, connectionError(err)
	}
	if res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil, fail(RefNotFound,
			fmt.Sprintf("%s returned status %d", printable(req.URL.Host, 100), res.StatusCode),
			"check that LFS is enabled; the source's credentials are sent only to its own server")
	}
	return res.Body, nil
}

func (s *lfsServer) requestBatch(ctx context.Context, batch []lfsPointer) error {
	request, err := json.Marshal(map[string]any{
		"operation": "download", "transfers": []string{"basic"}, "objects": batch,
	})
	if err != nil {
		return err
	}
	body, err := s.do(ctx, http.MethodPost, lfsLink{s.base.String() + "/objects/batch", s.header}, request)
	if err != nil {
		return err
	}
	defer body.Close()
	var response struct{ Objects []lfsObject }
	if json.NewDecoder(io.LimitReader(body, maxLFSResponse)).Decode(&response) != nil {
		return fail(Unreachable, "the LFS server sent an invalid response", "check that LFS is enabled")
	}
	s.objects = response.Objects
	return nil
}

func (s *lfsServer) download(ctx context.Context, p lfsPointer) (io.ReadCloser, error) {
	at := slices.IndexFunc(s.objects, func(o lfsObject) bool { return o.OID == p.OID && o.Actions.Download.Href != "" })
	if at < 0 {
		return nil, errNoLFSObject
	}
	return s.do(ctx, http.MethodGet, s.objects[at].Actions.Download, nil)
}
