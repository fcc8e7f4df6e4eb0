package web

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"
)

//go:embed dist
var dist embed.FS

// contentTypes avoids package mime, whose answers depend on the host's files.
var contentTypes = map[string]string{
	".html":  "text/html; charset=utf-8",
	".js":    "text/javascript; charset=utf-8",
	".css":   "text/css; charset=utf-8",
	".txt":   "text/plain; charset=utf-8",
	".svg":   "image/svg+xml",
	".woff2": "font/woff2",
}

type asset struct {
	plain, gzipped []byte
	etag           string
}

// assets compresses the files at the first request. Reading and writing memory cannot fail.
var assets = sync.OnceValue(func() map[string]asset {
	all := map[string]asset{}
	entries, _ := dist.ReadDir("dist")
	for _, entry := range entries {
		data, _ := dist.ReadFile("dist/" + entry.Name())
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, _ = w.Write(data)
		_ = w.Close()
		all[entry.Name()] = asset{data, compressed.Bytes(), fmt.Sprintf(`W/"%x"`, sha256.Sum256(data))}
	}
	return all
})

func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, "/"), "index.html")
	a, ok := assets()[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	h, body := w.Header(), a.plain
	h.Set("Content-Type", contentTypes[path.Ext(name)])
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", a.etag)
	h.Set("Vary", "Accept-Encoding")
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		body = a.gzipped
	}
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(body))
}
