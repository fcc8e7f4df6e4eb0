package containerd

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	units "github.com/docker/go-units"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
)

// credentials looks up registry logins in files of Docker's config.json format. It runs the credential helpers that
// they name, because the files belong to the administrator.
type credentials struct {
	files []string
	log   *slog.Logger

	mu      sync.Mutex
	secrets []string                                               // the passwords returned so far, to redact from errors
	logins  func(registry string) ([]byte, error)                  // see UseLogins; nil = there are none
	scoped  func(registry string, user team.Scope) ([]byte, error) // see UseScopedLogins
}

type configFile struct {
	Auths map[string]struct {
		Auth          string `json:"auth"`
		Username      string `json:"username"`
		Password      string `json:"password"`
		IdentityToken string `json:"identitytoken"`
	} `json:"auths"`
	CredHelpers map[string]string `json:"credHelpers"`
	CredsStore  string            `json:"credsStore"`
}

// UseLogins sets the source of cluster-wide logins. It returns a registry's login in the format of Docker's
// config.json, or nil. The node's own files are tried first.
func (r *Runtime) UseLogins(logins func(registry string) ([]byte, error)) {
	r.creds.mu.Lock()
	defer r.creds.mu.Unlock()
	r.creds.logins = logins
}

// UseScopedLogins sets where the logins of single sources and stacks come from, in the format of [Runtime.UseLogins].
// They take precedence over all others for the user that [runtime.PullAs] names.
func (r *Runtime) UseScopedLogins(logins func(registry string, user team.Scope) ([]byte, error)) {
	r.creds.mu.Lock()
	defer r.creds.mu.Unlock()
	r.creds.scoped = logins
}

// hide records a password for redaction from errors.
func (c *credentials) hide(password string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if password != "" && !slices.Contains(c.secrets, password) {
		c.secrets = append(c.secrets, password)
	}
}

// redact replaces every recorded password in text.
func (c *credentials) redact(text string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.secrets {
		text = strings.ReplaceAll(text, s, "[hidden]")
	}
	return text
}

// registryKeys are the names under which a file may hold the login of a registry.
func registryKeys(host string) []string {
	switch host {
	case "docker.io", "registry-1.docker.io", "index.docker.io":
		return []string{"https://index.docker.io/v1/", "index.docker.io", "docker.io", "registry-1.docker.io"}
	}
	return []string{host, "https://" + host, "http://" + host}
}

func lookupLogin(raw []byte, host string) (user, password string, err error) {
	var f configFile
	if err := json.Unmarshal(raw, &f); err != nil {
		return "", "", errors.New("not a valid Docker config.json") // the parser's message could quote a secret
	}
	for _, key := range registryKeys(host) {
		if helper := f.CredHelpers[key]; helper != "" {
			return askHelper(helper, key)
		}
	}
	for key, a := range f.Auths {
		if !slices.Contains(registryKeys(host), key) && !slices.Contains(registryKeys(host), hostOf(key)) {
			continue
		}
		if a.IdentityToken != "" {
			return "", a.IdentityToken, nil
		}
		if a.Auth == "" {
			if a.Password != "" {
				return a.Username, a.Password, nil
			}
			continue
		}
		decoded, err := base64.StdEncoding.DecodeString(a.Auth)
		if err != nil {
			return "", "", fmt.Errorf("the login for %s is not valid base64; log in again", host)
		}
		user, password, ok := strings.Cut(strings.TrimRight(string(decoded), "\x00"), ":")
		if !ok {
			return "", "", fmt.Errorf("the login for %s has no password; log in again", host)
		}
		return user, password, nil
	}
	if f.CredsStore != "" {
		if user, password, err = askHelper(f.CredsStore, registryKeys(host)[0]); err != nil {
			err = fmt.Errorf("%w: %w", errDefaultHelper, err)
		}
	}
	return user, password, err
}

// errDefaultHelper is the failure of the helper that a file names for all registries.
var errDefaultHelper = errors.New("credsStore is unusable")

// hostOf takes the scheme and the path off a key such as https://registry.example.com/v2/.
func hostOf(key string) string {
	_, rest, found := strings.Cut(key, "://")
	if !found {
		rest = key
	}
	host, _, _ := strings.Cut(rest, "/")
	return host
}

var helperName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// askHelper runs docker-credential-NAME, as docker does.
func askHelper(name, host string) (string, string, error) {
	if !helperName.MatchString(name) {
		return "", "", fmt.Errorf("invalid credential helper name %q", name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker-credential-"+name, "get")
	cmd.WaitDelay = time.Second // a child of the helper may keep its output open
	cmd.Stdin = strings.NewReader(host)
	out, err := cmd.Output()
	if err != nil {
		if strings.Contains(string(out), "credentials not found") {
			return "", "", nil
		}
		return "", "", fmt.Errorf("credential helper docker-credential-%s failed for %s: %w", name, host, err)
	}
	var login struct{ Username, Secret string }
	if json.Unmarshal(out, &login) != nil {
		return "", "", fmt.Errorf("credential helper docker-credential-%s returned no login for %s", name, host)
	}
	if login.Username == "<token>" {
		login.Username = ""
	}
	return login.Username, login.Secret, nil
}

// wrongContent returns the error for registry content that fails digest verification.
func wrongContent(tried string, n reference.Named) error {
	return withKind(runtime.ErrUnavailable, "%s: registry %s sent content that does not match its digest",
		tried, reference.Domain(n))
}

// registryError translates a registry failure to a clear message with an error kind.
func (r *Runtime) registryError(ctx context.Context, err error, tried string, n reference.Named) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %w", tried, ctx.Err())
	}
	if isKind(err) {
		return fmt.Errorf("%s: %w", tried, err)
	}
	host := reference.Domain(n)
	if strings.Contains(err.Error(), "byte manifest for ") { // the library calls it not found
		return permanent("%s: the image manifest is too large; the limit is %s", tried, units.BytesSize(maxDocument))
	}
	var status remoteerrors.ErrUnexpectedStatus
	code := 0
	if errors.As(err, &status) {
		code = status.StatusCode
	}
	var timeout net.Error
	var broken *net.OpError
	var name *net.DNSError
	var hold *holdError
	var stalled *stallError
	var untrusted *tls.CertificateVerificationError
	var notTLS tls.RecordHeaderError
	unavailable := func(format string, args ...any) error {
		return withKind(runtime.ErrUnavailable, "%s: %s", tried, fmt.Sprintf(format, args...))
	}
	switch {
	case errors.As(err, &hold) && hold.status == http.StatusTooManyRequests:
		return withKind(errors.Join(runtime.ErrUnavailable, runtime.ErrRateLimited),
			"%s: %v. For a higher limit, run `gitopsctl registry login %s` or use --registry-mirror", tried, hold, host)
	case hold != nil:
		return unavailable("%v", hold)
	case errors.As(err, &stalled):
		return unavailable("%v; check the registry and any proxy, or raise --pull-stall-timeout", stalled)
	case errors.As(err, &untrusted):
		dir := "a --registry-certs-dir"
		if dirs := r.o.Registries.CertDirs; len(dirs) > 0 {
			own, _ := r.o.Registries.hostDir(host)
			dir = cmp.Or(own, filepath.Join(dirs[0], host))
		}
		return unavailable("cannot verify registry %s: %v; if it uses a private CA, put ca.crt in %s on each node",
			host, untrusted.Err, dir)
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, &notTLS):
		return unavailable("registry %s does not use TLS; enable TLS there, or start gitopsd with --plain-http %[1]s", host)
	case isDenial(err):
		return withKind(runtime.ErrImageDenied, "%s: registry %s denied access: %s", tried, host, r.explainDenial(ctx, err, n))
	case errdefs.IsNotFound(err) || code == http.StatusNotFound:
		return withKind(runtime.ErrImageMissing, "image %s was not found: its registry has no such image or tag",
			reference.FamiliarString(n))
	case code >= 500:
		return unavailable("registry %s returned status %d", host, code)
	case errors.As(err, &name):
		return unavailable("cannot resolve the name of registry %s: %s; check the image name and DNS", host, name.Err)
	case errors.As(err, &broken):
		return unavailable("registry %s is unreachable: %s", host, broken.Err)
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return unavailable("registry %s is unreachable: the connection timed out or was closed", host)
	}
	// Registries redirect to URLs whose query is a temporary credential.
	return fmt.Errorf("%s: %s", tried, urlQuery.ReplaceAllString(r.creds.redact(plain(err)), "$1"))
}

var urlQuery = regexp.MustCompile(`(https?://[^\s"?]+)\?[^\s"]*`)

// isDenial reports whether a registry or its token server has refused access.
func isDenial(err error) bool {
	status, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	return isDenialStatus(status.StatusCode) || errors.Is(err, docker.ErrInvalidAuthorization) ||
		strings.Contains(err.Error(), "authorization failed")
}

// explainDenial returns the likely cause of a refused request, and its remedy.
func (r *Runtime) explainDenial(ctx context.Context, err error, n reference.Named) string {
	if server := findRefusingCDN(err, n); server != "" {
		return "the download was redirected to " + server + ", which refused it; check that this node may use that server"
	}
	host := reference.Domain(n)
	if text := explainRejection(err, host); text != "" {
		return text
	}
	logIn := fmt.Sprintf("run `gitopsctl registry login %s` for all nodes, or `docker login %[1]s` on this one", host)
	if _, password, _ := r.resolver(ctx).credentials(host); password != "" {
		return "it rejected the stored login, or the image does not exist; " + logIn
	}
	return "the image does not exist or needs a login; " + logIn
}

// authorizeFailure is how containerd's errors mark a failed request for a token.
const authorizeFailure = "failed to authorize"

// findRefusingCDN returns the host that answered 403 to a download outside the registry's API, or "".
func findRefusingCDN(err error, n reference.Named) string {
	status, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	if status.StatusCode != http.StatusForbidden || strings.Contains(err.Error(), authorizeFailure) {
		return ""
	}
	address, err := url.Parse(status.RequestURL)
	if err != nil || strings.Contains(address.Path, "/"+reference.Path(n)+"/") {
		return ""
	}
	return address.Host
}
