package containerd

import (
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// registryClient returns a runtime that can query registries and has no containerd.
func registryClient(o RegistryOptions) *Runtime {
	return &Runtime{o: Options{Namespace: "test", Registries: o}, creds: &credentials{}, lookups: make(chan struct{}, 1),
		manifests: newManifestCache()}
}

// imageProxy returns a handler that serves hostile/image:1, and the digest of that image.
func imageProxy(t *testing.T, seed string, size int) (http.Handler, string) {
	ref, dgst := (&hostile{layer: randomLayer(t, seed, size)}).registry(t)
	return httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: hostOf(ref)}), dgst
}

func wantUnavailable(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, runtime.ErrUnavailable) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want ErrUnavailable with %q", err, text)
	}
}

func TestRegistryCertificatesAndMirrors(t *testing.T) {
	handler, want := imageProxy(t, "", 10)
	server := httptest.NewTLSServer(handler)
	defer server.Close()
	secure, plain := server.Listener.Addr().String(), serve(t, &http.Server{Handler: handler})
	empty := serve(t, &http.Server{Handler: http.NotFoundHandler()})
	down := serve(t, &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic(http.ErrAbortHandler)
	})})
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for name, c := range map[string]struct{ host, mirror, file, content, fails string }{
		"TLS on loopback":    {host: secure},
		"HTTP on loopback":   {host: plain},
		"unknown CA":         {host: down, mirror: server.URL, fails: "put ca.crt in "},
		"ca.crt":             {host: down, mirror: server.URL, file: secure + "/ca.crt", content: ca},
		"hosts.toml":         {host: down, file: down + "/hosts.toml", content: `[host."http://` + plain + `"]`},
		"_default":           {host: down, file: "_default/hosts.toml", content: `[host."http://` + plain + `"]`},
		"invalid hosts.toml": {host: plain, file: plain + "/hosts.toml", content: "[host", fails: "/hosts.toml"},
		"mirror is down":     {host: plain, mirror: "http://" + down},
		"mirror lacks it":    {host: plain, mirror: "http://" + empty},
		"registry is down":   {host: down, mirror: "http://" + empty, fails: "is unreachable"},
		"no TLS":             {host: down, mirror: "https://" + plain, fails: "--plain-http"},
	} {
		t.Run(name, func(t *testing.T) {
			o := RegistryOptions{CertDirs: []string{t.TempDir(), t.TempDir()}}
			if c.mirror != "" {
				o.Mirrors = []string{c.host + "=" + c.mirror}
			}
			if c.file != "" {
				file := filepath.Join(o.CertDirs[1], c.file)
				os.MkdirAll(filepath.Dir(file), 0o700)
				writeTo(t, file, c.content)
			}
			got, err := registryClient(o).Resolve(t.Context(), c.host+"/hostile/image:1", "")
			if c.fails != "" {
				wantUnavailable(t, err, c.fails)
			} else if got != want {
				t.Errorf("resolved to %q: %v", got, err)
			}
		})
	}
}

func TestRegistryMirrorSyntax(t *testing.T) {
	for _, bad := range []string{"m.example", "=https://m.example", "ftp://m.example", "https://u:" + password + "@m"} {
		if err := (RegistryOptions{Mirrors: []string{bad}}).Check(); err == nil || strings.Contains(err.Error(), password) {
			t.Errorf("%s: %v", bad, err)
		}
	}
	r := registryClient(RegistryOptions{Mirrors: []string{"https://m.example/v2/hub"}})
	hosts, err := r.resolver(t.Context()).endpoints("docker.io")
	if err != nil || len(hosts) != 2 || hosts[0].Host+hosts[0].Path != "m.example/v2/hub" {
		t.Errorf("endpoints of Docker Hub: %+v, %v", hosts, err)
	}
}

func TestRegistryErrorText(t *testing.T) {
	r := registryClient(RegistryOptions{})
	n, _ := named("registry.invalid/web:1")
	lookup := &url.Error{Err: &net.OpError{Err: &net.DNSError{Err: "no such host"}}}
	wantUnavailable(t, r.registryError(t.Context(), lookup, "pull", n), "name of registry registry.invalid")
	signed := &url.Error{Op: "Get", URL: "https://cdn.example/blob?sig=" + password, Err: errors.New("bad")}
	if err := r.registryError(t.Context(), signed, "pull", n); strings.Contains(err.Error(), password) {
		t.Errorf("the error shows a signed URL: %v", err)
	}
}

func TestRegistryDenialNamesItsCause(t *testing.T) {
	images, _ := imageProxy(t, "", 10)
	refusing := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
	})})
	host := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.Contains(r.URL.Path, "/private/"):
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+refusing+`/token",service="s"`)
			w.WriteHeader(http.StatusUnauthorized)
		case strings.Contains(r.URL.Path, "/blobs/"):
			http.Redirect(w, r, "http://"+refusing+"/blob?sig="+password, http.StatusFound)
		default:
			images.ServeHTTP(w, r)
		}
	})})
	r := registryClient(RegistryOptions{})
	wantDenied := func(err error, text string) {
		t.Helper()
		if !errors.Is(err, runtime.ErrImageDenied) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), password) {
			t.Errorf("got %v, want ErrImageDenied with %q", err, text)
		}
	}
	_, err := r.Tags(t.Context(), host+"/private")
	wantDenied(err, "needs a login")
	r.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{%q:{"username":"u","password":%q}}}`, host, password))}
	_, err = r.Resolve(t.Context(), host+"/private:1", "")
	wantDenied(err, "rejected the login in "+r.creds.files[0])
	_, err = r.Platforms(t.Context(), host+"/hostile/image:1")
	wantDenied(err, "redirected to "+refusing)
}

func TestRegistryRetryAfterIsHonored(t *testing.T) {
	for _, header := range []string{"3600", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)} {
		var requests atomic.Int32
		host := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.Header().Set("Retry-After", header)
			w.WriteHeader(http.StatusTooManyRequests)
		})})
		r := registryClient(RegistryOptions{})
		for want := int32(1); want <= 2; want++ { // a new login earns one more request
			for range 5 {
				_, err := r.Resolve(t.Context(), host+"/web:1", "")
				wantUnavailable(t, err, "gitopsctl registry login "+host)
				if !errors.Is(err, runtime.ErrRateLimited) {
					t.Errorf("got %v, want ErrRateLimited", err)
				}
			}
			if got := requests.Load(); got != want {
				t.Errorf("Retry-After %s: %d requests, want %d", header, got, want)
			}
			r.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{%q:{"username":"u","password":"pw"}}}`, host))}
		}
	}
}

func TestRegistryThatNeverAnswers(t *testing.T) {
	host := serve(t, &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
	})})
	_, err := registryClient(RegistryOptions{StallTimeout: 50 * time.Millisecond}).Resolve(t.Context(), host+"/web:1", "")
	wantUnavailable(t, err, "no data from "+host)
}

func TestStalledPullResumesOrEnds(t *testing.T) {
	n := newNode(t)
	for _, stalls := range []int32{pullAttempts, 1} {
		began := time.Now()
		handler, dgst := imageProxy(t, fmt.Sprint(stalls), 8<<20)
		// The server buffers the layer before it answers. That must not count as a stall on a slow machine.
		n.o.Registries.StallTimeout = min(max(time.Since(began), time.Second), 10*time.Second)
		var requests, resumed atomic.Int32
		host := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			rec := httptest.NewRecorder()
			handler.ServeHTTP(rec, r)
			maps.Copy(w.Header(), rec.Header())
			w.WriteHeader(rec.Code)
			if r.Header.Get("Range") != "" {
				resumed.Add(1)
			}
			if rec.Body.Len() > 2<<20 && requests.Add(1) <= stalls {
				w.Write(rec.Body.Next(3 << 19))
				<-r.Context().Done()
				return
			}
			w.Write(rec.Body.Bytes())
		})})
		name, _ := named(host + "/hostile/image:1")
		var done, total int64
		from := origin{resolver: n.resolver(t.Context()), failed: n.registryError, report: func(d, all int64) { done, total = d, all }}
		err := n.pull(n.in(n.ctx), name, digest.Digest(dgst), "", from)
		if stalls == pullAttempts {
			wantUnavailable(t, err, "download stalled")
		} else if err != nil || done != total || total < 8<<20 {
			t.Errorf("after one stall: %d of %d bytes, %v", done, total, err)
		}
		if resumed.Load() == 0 || len(n.pulls) != 0 {
			t.Errorf("%d range requests, %d download slots still held", resumed.Load(), len(n.pulls))
		}
	}
}

func TestUnreviewedImagesAvoidLinkLocalAddresses(t *testing.T) {
	plan := runtime.Unreviewed(t.Context())
	for address, isRefused := range map[string]bool{"169.254.7.7:443": true, "[fe80::1%eth0]:443": true, "192.0.2.1:443": false} {
		if err := checkAddress(plan, "tcp", address, nil); (err != nil) != isRefused {
			t.Errorf("%s: got %v", address, err)
		}
		if err := checkAddress(t.Context(), "tcp", address, nil); err != nil {
			t.Errorf("a pull from %s: %v", address, err)
		}
	}
}
