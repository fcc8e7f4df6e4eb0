package downloads

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// refuseLinkLocal keeps a file in Git from reading a cloud's metadata service.
func refuseLinkLocal(_, address string, _ syscall.RawConn) error {
	if at, err := netip.ParseAddrPort(address); err != nil || at.Addr().Unmap().IsLinkLocalUnicast() {
		return errors.New("link-local addresses are not allowed")
	}
	return nil
}

var transport = &http.Transport{
	Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Control: refuseLinkLocal}).DialContext, DisableKeepAlives: true,
}

func (c Cache) isPlain(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	addr, _ := netip.ParseAddr(name)
	return name == "localhost" || addr.IsLoopback() || slices.Contains(c.PlainHTTP, host)
}

// RoundTrip implements [http.RoundTripper]. It refuses plain HTTP, also after a redirect.
func (c Cache) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" && !c.isPlain(req.URL.Host) {
		return nil, errors.New("the URL must use https, unless gitopsd has the host under --plain-http")
	}
	own, err := c.transportFor(req.URL.Host)
	if err != nil {
		return nil, err
	}
	return own.RoundTrip(req)
}

func (c Cache) get(ctx context.Context, r render.Remote, address string, limit int64) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, errors.New("invalid URL")
	}
	if r.Kind == render.RemoteArtifact || r.Kind == render.RemoteChart && !strings.HasSuffix(req.URL.Path, indexFile) {
		// Some servers label an archive as gzip-encoded, which the transport would undo before it is hashed.
		req.Header.Set("Accept-Encoding", "identity")
	}
	if r.Login != nil && r.Kind == render.RemoteChart {
		if user, password := r.Login(req.URL.Host); password != "" {
			req.SetBasicAuth(user, password)
		}
	}
	res, err := (&http.Client{Transport: c}).Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: HTTP status %d", req.URL.Path, res.StatusCode)
	}
	data, err := io.ReadAll(io.LimitReader(res.Body, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s has more than %s", req.URL.Path, manifest.Bytes(limit))
	}
	return data, err
}

func (c Cache) fetchFile(ctx context.Context, r render.Remote) (render.Download, error) {
	data, err := c.get(ctx, r, r.URL, maxSize)
	if err == nil {
		err = verify(digestOf(data), r.Digest, "the pinned one")
	}
	return render.Download{Digest: digestOf(data), Files: map[string][]byte{"": data}}, err
}
