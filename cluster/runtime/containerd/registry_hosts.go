package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
)

// RegistryOptions configures how registries are reached. The zero value uses no mirror and only the
// system's certificate authorities.
type RegistryOptions struct {
	// CertDirs are searched in order for a subdirectory named after the registry. It holds containerd's
	// hosts.toml, or Docker's *.crt, *.cert and *.key files. The directories are read at each use.
	CertDirs []string
	// Mirrors are tried in order before the registry itself. Each is REGISTRY=URL, or a URL for Docker Hub.
	Mirrors []string
	// StallTimeout ends a request that receives no data for this long. The default is one minute.
	StallTimeout time.Duration
}

// Check reports an invalid option.
func (o RegistryOptions) Check() error {
	for _, mirror := range o.Mirrors {
		if _, _, err := parseMirror(mirror); err != nil {
			return err
		}
	}
	return nil
}

func parseMirror(text string) (registry string, mirror *url.URL, err error) {
	registry, address, ok := strings.Cut(text, "=")
	if !ok {
		registry, address = "docker.io", text
	}
	mirror, err = url.Parse(address)
	hasHost := err == nil && mirror.Host != "" && registry != ""
	if !hasHost || (mirror.Scheme != "https" && mirror.Scheme != "http") {
		return "", nil, errors.New("invalid registry mirror; use https://HOST for Docker Hub, or REGISTRY=https://HOST")
	}
	if mirror.User != nil {
		return "", nil, fmt.Errorf("registry mirror %s has credentials in its URL; "+
			"remove them and run `gitopsctl registry login %[1]s`", mirror.Host)
	}
	return registry, mirror, nil
}

// hostDir returns the configuration directory of a registry, or "" if it has none. A directory for the registry
// itself takes precedence over a _default directory in any root.
func (o RegistryOptions) hostDir(host string) (string, error) {
	fallback := ""
	for _, root := range o.CertDirs {
		switch dir, err := config.HostDirFromRoot(root)(host); {
		case errdefs.IsNotFound(err):
		case err != nil:
			return "", err
		case filepath.Base(dir) != "_default":
			return dir, nil
		default:
			fallback = cmp.Or(fallback, dir)
		}
	}
	return fallback, nil
}

// registrySession is a resolver for one lookup or pull. Changed credentials and files apply to the next session.
type registrySession struct {
	remotes.Resolver
	runtime    *Runtime
	user       team.Scope            // whose logins come first
	lastErr    atomic.Pointer[error] // the result of the latest request
	lastStatus atomic.Int32          // its status, or 0

	mu       sync.Mutex
	hosts    map[string][]docker.RegistryHost // cached so that the requests of a session share their tokens
	sent     map[string]login                 // by host
	rejected []login                          // those that have a successor
}

func (r *Runtime) resolver(ctx context.Context) *registrySession {
	s := &registrySession{
		runtime: r, user: runtime.Puller(ctx), hosts: map[string][]docker.RegistryHost{}, sent: map[string]login{},
	}
	s.Resolver = docker.NewResolver(docker.ResolverOptions{Hosts: s.endpoints})
	return s
}

// Resolve reports a registry that could not be queried as such, even if its mirror answered "not found".
func (s *registrySession) Resolve(ctx context.Context, ref string) (name string, desc ocispec.Descriptor, err error) {
	err = s.tryLogins(func() (err error) {
		name, desc, err = s.Resolver.Resolve(ctx, ref)
		return err
	})
	if last := s.lastErr.Load(); errdefs.IsNotFound(err) && last != nil {
		err = cmp.Or(*last, err)
	}
	return name, desc, err
}

// endpoints lists the servers to try for a registry, mirrors first.
func (s *registrySession) endpoints(registry string) ([]docker.RegistryHost, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if hosts, ok := s.hosts[registry]; ok {
		return hosts, nil
	}
	var hosts []docker.RegistryHost
	for _, text := range s.runtime.o.Registries.Mirrors {
		of, mirror, err := parseMirror(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(registryKeys(registry), of) {
			continue
		}
		configured, err := s.configure(mirror.Host, mirror.Scheme)
		if err != nil {
			return nil, err
		}
		host := configured[len(configured)-1] // the mirror itself, without mirrors of its own
		host.Path = strings.TrimSuffix(mirror.Path, "/")
		if !strings.Contains(host.Path+"/", "/v2/") {
			host.Path += "/v2"
		}
		hosts = append(hosts, host)
	}
	scheme := "" // HTTPS; a loopback address with a port falls back to HTTP
	_, port, _ := net.SplitHostPort(registry)
	if slices.Contains(s.runtime.o.PlainHTTP, registry) || (port == "" && docker.IsLocalhost(registry)) {
		scheme = "http"
	}
	configured, err := s.configure(registry, scheme)
	if err != nil {
		return nil, err
	}
	hosts = append(hosts, configured...)
	s.hosts[registry] = hosts
	return hosts, nil
}

// configure reads the configuration directory of a host. The host itself is last in the result.
func (s *registrySession) configure(host, scheme string) ([]docker.RegistryHost, error) {
	// The library only logs an invalid hosts.toml, and would then bypass the mirrors that it names.
	var invalid loggedError
	logger := logrus.New()
	logger.SetOutput(io.Discard)
	logger.AddHook(&invalid)
	isDefault := true // the first client serves all hosts without settings of their own
	hosts, err := config.ConfigureHosts(log.WithLogger(context.Background(), logrus.NewEntry(logger)), config.HostOptions{
		HostDir:       s.runtime.o.Registries.hostDir,
		Credentials:   s.credentials,
		DefaultScheme: scheme,
		UpdateClient: func(c *http.Client) error {
			next := sharedTransport
			if own, ok := c.Transport.(*http.Transport); ok && !isDefault {
				own.IdleConnTimeout = 2 * time.Second // no later session reuses its connections
				own.ResponseHeaderTimeout, own.DialContext = 0, registryDialer.DialContext
				next = own
			}
			isDefault = false
			c.Transport = &registryTransport{next: next, session: s}
			return nil
		},
	})(host)
	if err = cmp.Or(err, invalid.err); err != nil {
		return nil, withKind(runtime.ErrUnavailable, "invalid configuration of registry %s: %v; fix the file", host, err)
	}
	return hosts, nil
}

// loggedError is a logrus hook that keeps the last logged error.
type loggedError struct{ err error }

func (*loggedError) Levels() []logrus.Level { return []logrus.Level{logrus.ErrorLevel} }

func (l *loggedError) Fire(e *logrus.Entry) error {
	l.err = fmt.Errorf("%s: %v", e.Message, e.Data[logrus.ErrorKey])
	return nil
}
