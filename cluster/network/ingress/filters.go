package ingress

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	errorPageTimeout = 5 * time.Second
	maxErrorPage     = 1 << 20
)

// bodyHeaders describe the body that an error page replaces.
var bodyHeaders = []string{"Content-Disposition", "Content-Encoding", "Content-Range", "Etag", "Last-Modified", "Trailer"}

var compressor = sync.OnceValue(func() func(http.Handler) http.HandlerFunc {
	isCompressible := func(kind string) bool {
		return kind != "" && !strings.HasPrefix(kind, "text/event-stream") && gzhttp.DefaultContentTypeFilter(kind)
	}
	wrap, _ := gzhttp.NewWrapper(gzhttp.SetContentType(false), gzhttp.ContentTypeFilter(isCompressible)) // they are valid
	return wrap
})

// setHeaders sets the values, and removes the headers whose value is empty.
func setHeaders(header http.Header, values map[string]string) {
	for name, value := range values {
		replaceHeader(header, name, nil)
		if value != "" {
			header[name] = []string{value}
		}
	}
}

func addHeaders(header http.Header, values map[string]string) {
	for name, value := range values {
		header[name] = append(slices.Clip(header[name]), value)
	}
}

// forwardFiltered adds error pages and compression. It copies the proxy, which thus stays on the stack of other routes.
func (x *exchange) forwardFiltered(proxy httputil.ReverseProxy) {
	proxy.ModifyResponse = func(r *http.Response) error {
		if page, ok := x.errorPage(r.StatusCode, r.Header); ok {
			r.Body.Close()
			r.Body, r.ContentLength, r.Trailer = io.NopCloser(bytes.NewReader(page)), int64(len(page)), nil
		}
		return nil
	}
	if !x.route.Filters.Compress || x.route.H2C || x.in.Header.Get("Upgrade") != "" {
		proxy.ServeHTTP(x, x.in)
		return
	}
	compressor()(&proxy).ServeHTTP(x, x.in)
}

// writeErrorPage responds with the route's page for a status, and reports whether there is one.
func (x *exchange) writeErrorPage(status int) bool {
	page, ok := x.errorPage(status, x.Header())
	if ok {
		x.WriteHeader(status)
		_, _ = x.Write(page) // the client is gone
	}
	return ok
}

// errorPage fetches the route's page for a status and describes it in header. The request has none of the client's
// credentials.
func (x *exchange) errorPage(status int, header http.Header) (page []byte, ok bool) {
	f := x.route.Filters
	covers := func(r manifest.StatusRange) bool { return r.First <= status && status <= r.Last }
	if f == nil || f.ErrorPages == nil || !slices.ContainsFunc(f.ErrorPages.Status, covers) {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(x.in.Context(), errorPageTimeout)
	defer cancel()
	path := strings.ReplaceAll(f.ErrorPages.Path, "{status}", strconv.Itoa(status))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+x.host+path, http.NoBody)
	b := x.route.errorPool.stable.pick(nil, never)
	if err != nil || b == nil {
		return nil, false
	}
	req.Header["Accept"], req.Header["Accept-Language"] = x.in.Header["Accept"], x.in.Header["Accept-Language"]
	var t try
	defer t.end()
	if t.send(b, req, 0) != nil || (t.response.StatusCode != http.StatusOK && t.response.StatusCode != status) {
		return nil, false
	}
	if page, err = io.ReadAll(io.LimitReader(t.response.Body, maxErrorPage+1)); err != nil || len(page) > maxErrorPage {
		return nil, false
	}
	for _, name := range bodyHeaders {
		delete(header, name)
	}
	header["Content-Type"], header["Content-Length"] = t.response.Header["Content-Type"], []string{strconv.Itoa(len(page))}
	return page, true
}
