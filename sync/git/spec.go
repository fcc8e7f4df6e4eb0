package git

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/Masterminds/semver/v3"
)

// Spec describes where a source's commits come from and how they are verified.
type Spec struct {
	// Name is the source's name, for messages only.
	Name string
	// URL is https://host/path, ssh://user@host:port/path, user@host:path, an absolute path on this
	// machine or file:///path. User and password in an https URL are taken as credentials and are
	// never shown. Plain http:// is for this machine's own addresses; beyond them it needs PlainHTTP, or
	// Verify and no credentials, because commits can be modified in transit.
	URL string
	// PlainHTTP allows an http:// URL on any host, also with credentials.
	PlainHTTP bool
	// Branch is a branch's name, or a full ref name that begins with refs/ (a pull request's head).
	// Without Branch and Tag, the branch that the remote's HEAD names is followed.
	Branch string
	// Tag is a tag's name. One of Branch and Tag at most.
	Tag string
	// TagRange follows the highest tag in a range of semantic versions, instead of Branch or Tag. With TagsOf, only the
	// tags of that commit count.
	TagRange, TagsOf string
	// Path is the directory that holds the stacks, relative to the root; "" is the root.
	Path string
	// Auth holds the credentials.
	Auth Auth
	// Verify selects the signature that a commit needs.
	Verify Verify
	// Interval is the time between polls, with 10% jitter; 0 uses the Watcher's. If several sources read one
	// repository, the shortest applies. Only the Watcher's gives way to quick polls.
	Interval time.Duration
}

// Auth holds a source's credentials. It never prints them: every form of formatting shows which are set.
type Auth struct {
	Username   string // https; if empty, the user of the URL or else "git", which the forges accept beside a token
	Token      string // https: an access token or a password
	CA         string // https: PEM certificates that are trusted beside the system's
	PrivateKey string // ssh: a private key in PEM form
	Passphrase string // ssh: decrypts PrivateKey
	// KnownHosts is the text of a known_hosts file. If empty, ~/.ssh/known_hosts and
	// /etc/ssh/ssh_known_hosts are used. A host that is in none of them is refused.
	KnownHosts string
	// Issuer supplies the token for https instead of Token, if it is set.
	Issuer TokenIssuer
}

// Mode is the kind of signature that a source requires.
type Mode string

// The modes of Verify. The empty Mode is VerifyNone.
const (
	VerifyNone Mode = "none"
	VerifySSH  Mode = "ssh"
	VerifyGPG  Mode = "gpg"
)

// Verify lists the allowed signers. In the modes ssh and gpg, a tip is accepted if one of them signed its commit. For a
// Tag source, a signed annotated tag also suffices if the tag object has the name of its ref, so an old tag cannot be
// replayed under a new name. Only the tip is verified: its signer vouches for its content and history.
type Verify struct {
	Mode Mode
	// AllowedSigners is the text of an OpenSSH allowed_signers file. The options namespaces=,
	// valid-after= and valid-before= are honored, the dates against the commit's own date as git does.
	AllowedSigners string
	// Keyring is one or more armored OpenPGP public keys.
	Keyring string
}

// String lists which credentials are set, without their values.
func (a Auth) String() string {
	var set []string
	for _, f := range []struct{ name, value string }{
		{"username", a.Username}, {"token", a.Token}, {"ca", a.CA},
		{"private key", a.PrivateKey}, {"passphrase", a.Passphrase}, {"known hosts", a.KnownHosts},
	} {
		if f.value != "" {
			set = append(set, f.name)
		}
	}
	if len(set) == 0 {
		return "no credentials"
	}
	return "credentials set: " + strings.Join(set, ", ")
}

// Format implements fmt.Formatter, so that no verb shows a field.
func (a Auth) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(a.String())) }

// LogValue implements slog.LogValuer.
func (a Auth) LogValue() slog.Value { return slog.StringValue(a.String()) }

// MarshalText returns the same text as String, so that no encoding stores credentials by accident.
func (a Auth) MarshalText() ([]byte, error) { return []byte(a.String()), nil }

// String names the source and the ref it follows, as in "shop@main".
func (s Spec) String() string {
	name := s.Name
	if name == "" {
		name = s.Location()
	}
	return printable(name, 200) + "@" + printable(s.refLabel(), 200)
}

// Format implements fmt.Formatter, so that no verb shows the URL's user and password.
func (s Spec) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// LogValue implements slog.LogValuer.
func (s Spec) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalText makes JSON and other encodings show what String shows; a Spec can't be stored this way.
func (s Spec) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Location is the URL without user and password, safe to print.
func (s Spec) Location() string {
	l, err := parseURL(s.URL)
	if err != nil {
		// Credentials cannot be removed safely from a URL that does not parse.
		return "(invalid URL)"
	}
	return l.String()
}

// Check validates the Spec without using the network or the disk. Resolve, Visit and Test also do so.
func (s Spec) Check() error {
	_, err := s.location()
	return explainSpec(s, err)
}

// CheckHere is like Check, and also checks that the key, known hosts, certificates or local repository can be read. It
// uses no network, because a server that is down may come back.
func (s Spec) CheckHere() error {
	l, err := s.location()
	if err != nil {
		return explainSpec(s, err)
	}
	r, err := openRemote(s, l, Limits{}.withDefaults())
	if err != nil {
		return explainSpec(s, err)
	}
	r.close()
	return nil
}

func explainSpec(s Spec, err error) error {
	if err == nil {
		return nil
	}
	return explain(context.Background(), "source "+printable(s.Name, 200), InvalidSource, err, s.secrets())
}

// location validates the Spec and returns its parsed URL.
func (s Spec) location() (location, error) {
	l, err := parseURL(s.URL)
	if err != nil {
		return location{}, err
	}
	if s.Branch != "" && s.Tag != "" {
		return l, fail(InvalidSource, "both a branch and a tag are set", "set one of them")
	}
	if _, err := semver.NewConstraint(cmp.Or(s.TagRange, "*")); err != nil || s.TagRange != "" && s.Branch+s.Tag != "" {
		return l, fail(InvalidSource, "invalid tag range "+printable(s.TagRange, 100),
			"use one such as '>=1.2 <2', without a branch or tag")
	}
	for kind, name := range map[string]string{"branch": s.Branch, "tag": s.Tag} {
		if name == "" {
			continue
		}
		if why := badRefName(name); why != "" {
			return l, fail(InvalidSource, fmt.Sprintf("%s name %q %s", kind, printable(name, 100), why),
				"write the name as git branch or git tag shows it")
		}
	}
	if why := badSubPath(s.Path); why != "" {
		return l, fail(InvalidSource, fmt.Sprintf("path %q %s", printable(s.Path, 100), why),
			"use a directory relative to the root of the repository, such as deploy/prod")
	}
	switch s.Verify.Mode {
	case "", VerifyNone:
	case VerifySSH:
		if _, err := parseAllowedSigners(s.Verify.AllowedSigners); err != nil {
			return l, err
		}
	case VerifyGPG:
		if _, err := readKeyring(s.Verify.Keyring); err != nil {
			return l, err
		}
	default:
		return l, fail(InvalidSource, fmt.Sprintf("verify mode %q is unknown", printable(string(s.Verify.Mode), 40)),
			"use none, ssh or gpg")
	}
	hasToken := s.Auth.Token != "" || l.password != ""
	isVerified := s.Verify.Mode == VerifySSH || s.Verify.Mode == VerifyGPG
	if l.scheme == schemeHTTP && !isLoopback(l.host) && !s.PlainHTTP {
		if hasToken {
			return l, fail(InvalidSource, "credentials would be sent unencrypted over plain http",
				"use https, or --plain-http if you trust the network")
		}
		if !isVerified {
			return l, fail(InvalidSource, "commits fetched over plain http can be modified in transit",
				"use https, --verify ssh or gpg, or --plain-http if you trust the network")
		}
	}
	return l, nil
}

func (s Spec) refLabel() string {
	return cmp.Or(s.Tag, s.TagRange, s.Branch, "HEAD")
}

// refName is the full name of what is followed; empty for the branch that the remote's HEAD names.
func (s Spec) refName() string {
	switch {
	case s.Tag != "", s.TagRange != "":
		return "refs/tags/" + strings.TrimPrefix(cmp.Or(s.Tag, "*"), "refs/tags/")
	case strings.HasPrefix(s.Branch, "refs/"):
		return s.Branch
	case s.Branch != "":
		return "refs/heads/" + s.Branch
	}
	return ""
}

// secrets lists every string that must not appear in a message.
func (s Spec) secrets() []string {
	var all []string
	add := func(v string) {
		if v != "" {
			all = append(all, v)
			if esc := url.QueryEscape(v); esc != v {
				all = append(all, esc)
			}
			if esc := url.PathEscape(v); esc != v {
				all = append(all, esc)
			}
		}
	}
	add(s.Auth.Token)
	if isToken := s.Auth.Token == "" || s.Auth.Token == "x-oauth-basic"; isToken && s.Auth.Username != "git" {
		add(s.Auth.Username)
	}
	add(s.Auth.Passphrase)
	for _, line := range strings.Split(s.Auth.PrivateKey, "\n") {
		if line = strings.TrimSpace(line); len(line) >= 16 && !strings.HasPrefix(line, "-----") {
			add(line)
		}
	}
	// Extract the user and password without url.Parse, because the URL may be invalid.
	if _, rest, ok := strings.Cut(s.URL, "://"); ok {
		if end := strings.IndexAny(rest, "/?#"); end >= 0 {
			rest = rest[:end]
		}
		if at := strings.LastIndexByte(rest, '@'); at >= 0 {
			user, pass, hasPassword := strings.Cut(rest[:at], ":")
			mayBeToken := hasPassword || strings.HasPrefix(s.URL, "http")
			isUserPublic := user == "git" || !mayBeToken
			for _, raw := range []string{pass, user} {
				if raw == user && isUserPublic {
					continue
				}
				add(raw)
				if plain, err := url.PathUnescape(raw); err == nil {
					add(plain)
				}
			}
		}
	}
	return all
}

// repoKey is the same for Specs that read the same repository; the credentials do not count.
func (l location) repoKey() string {
	l.user = ""
	l.password = ""
	sum := sha256.Sum256([]byte(l.String()))
	return hex.EncodeToString(sum[:12])
}

// pollKey is the same for Specs that can share one ls-remote: same repository, same credentials.
func (s Spec) pollKey() string {
	h := sha256.New()
	a := s.Auth
	for _, v := range []string{s.URL, a.Username, a.Token, a.CA, a.PrivateKey, a.Passphrase, a.KnownHosts} {
		fmt.Fprintf(h, "%d:%s,", len(v), v)
	}
	if s.Auth.Issuer != nil {
		fmt.Fprintf(h, "%p", s.Auth.Issuer)
	}
	return hex.EncodeToString(h.Sum(nil))
}

type scheme string

const (
	schemeHTTPS scheme = "https"
	schemeHTTP  scheme = "http"
	schemeSSH   scheme = "ssh"
	schemeLocal scheme = "file"
)

// location is a validated URL.
type location struct {
	scheme         scheme
	user, password string
	host           string // without brackets
	port           string // "" = the scheme's own
	path           string // decoded
	scp            bool   // written as host:path
}

// String is the location without credentials. The user of an SSH URL is part of the address.
func (l location) String() string {
	host := l.host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	if l.port != "" {
		host += ":" + l.port
	}
	switch {
	case l.scheme == schemeLocal:
		return l.path
	case l.scp:
		return l.user + "@" + host + ":" + l.path
	case l.scheme == schemeSSH:
		return "ssh://" + l.user + "@" + host + l.path
	}
	return (&url.URL{Scheme: string(l.scheme), Host: host, Path: l.path}).String()
}

const urlForms = "use https://host/path, ssh://user@host/path, user@host:path or an absolute path on this machine"

// parseURL accepts the forms that Spec.URL lists. Its errors do not quote the URL, which may contain a password.
func parseURL(raw string) (location, error) {
	refuse := func(text, hint string) (location, error) { return location{}, fail(InvalidSource, text, hint) }
	switch {
	case raw == "":
		return refuse("no URL is set", urlForms)
	case len(raw) > 2048:
		return refuse("the URL is longer than 2048 bytes", urlForms)
	case strings.HasPrefix(raw, "-"):
		return refuse("the URL begins with a dash and could be mistaken for an option", urlForms)
	case hasControl(raw), strings.ContainsAny(raw, ` \`):
		return refuse("the URL contains a space, a backslash or a control character",
			"write spaces in an https path as %20")
	}
	head, rest, isURL := strings.Cut(raw, "://")
	if helper, _, ok := strings.Cut(raw, "::"); ok && !strings.ContainsAny(helper, "/[@:") {
		return refuse("the URL names a remote helper ("+printable(helper, 20)+"::), which is not supported", urlForms)
	}
	if strings.HasPrefix(raw, "/") {
		return localLocation(raw)
	}
	if !isURL {
		return scpLocation(raw)
	}
	switch strings.ToLower(head) {
	case "file":
		host, p, _ := strings.Cut(rest, "/")
		if host != "" && host != "localhost" {
			return refuse("a file:// URL must not name a host", "write file:///absolute/path")
		}
		decoded, err := url.PathUnescape("/" + p)
		if err != nil {
			return refuse("the path of the file:// URL has an invalid % escape",
				"write the absolute path without file://")
		}
		return localLocation(decoded)
	case "https", "http", "ssh":
	case "git":
		return refuse("git:// is neither encrypted nor authenticated", urlForms)
	default:
		return refuse("the URL's scheme "+printable(head, 20)+":// is not supported", urlForms)
	}
	u, err := url.Parse(raw)
	if err != nil {
		return refuse("invalid URL", urlForms)
	}
	if u.RawQuery != "" || u.Fragment != "" || u.ForceQuery {
		return refuse("the URL has a ? or # part, which Git does not support", "use --branch, --tag and --path instead")
	}
	l := location{scheme: scheme(strings.ToLower(u.Scheme)), host: u.Hostname(), port: u.Port(), path: u.Path}
	if u.User != nil {
		l.user = u.User.Username()
		l.password, _ = u.User.Password()
	}
	if why := badHost(l.host); why != "" {
		return refuse("the URL's host "+why, urlForms)
	}
	if l.port != "" {
		if n, err := strconv.Atoi(l.port); err != nil || n < 1 || n > 65535 {
			return refuse("the URL's port is not between 1 and 65535", "")
		}
	}
	checked := l.path
	if l.scheme != schemeSSH { // no shell reads it, and project names have them
		checked = strings.NewReplacer("(", "_", ")", "_").Replace(checked)
	}
	if why := badRemotePath(checked); why != "" {
		return refuse("the URL's path "+why, urlForms)
	}
	if l.scheme == schemeSSH {
		if l.password != "" {
			return refuse("the ssh:// URL contains a password",
				"use --key-file instead, and add the public key to the server")
		}
		return sshUser(l)
	}
	l.path = strings.TrimSuffix(l.path, "/")
	return l, nil
}

func localLocation(p string) (location, error) {
	trimmed := strings.TrimSuffix(p, "/")
	if hasControl(p) {
		return location{}, fail(InvalidSource, "the path of the repository contains a control character", "")
	}
	if trimmed == "" || path.Clean(trimmed) != trimmed {
		return location{}, fail(InvalidSource, "the path of the repository is / or has .., . or // in it",
			"use the plain absolute path of the repository")
	}
	return location{scheme: schemeLocal, path: trimmed}, nil
}

// scpLocation parses user@host:path, the short form of SSH.
func scpLocation(raw string) (location, error) {
	refuse := func(text, hint string) (location, error) { return location{}, fail(InvalidSource, text, hint) }
	l := location{scheme: schemeSSH, scp: true}
	rest := raw
	if user, after, ok := strings.Cut(raw, "@"); ok {
		l.user = user
		rest = after
		if strings.ContainsAny(user, ":/") {
			return refuse("the short form user@host:path has a : or / before the @", urlForms)
		}
	}
	if strings.HasPrefix(rest, "[") {
		end := strings.Index(rest, "]:")
		if end < 0 {
			return refuse("the address in brackets is not closed by ]:", urlForms)
		}
		l.host = rest[1:end]
		l.path = rest[end+2:]
	} else {
		host, p, ok := strings.Cut(rest, ":")
		if !ok {
			return refuse("this is neither a URL nor an absolute path", urlForms)
		}
		l.host = host
		l.path = p
	}
	if why := badHost(l.host); why != "" {
		return refuse("the host "+why, urlForms)
	}
	if why := badRemotePath("/" + l.path); why != "" {
		return refuse("the path after the colon "+why, urlForms)
	}
	return sshUser(l)
}

// plainName matches the names of users and hosts.
var plainName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

func isASCIIControl(r rune) bool { return r < 0x20 || r == 0x7f }

// hasControl reports whether s has an ASCII control character or is not valid UTF-8.
func hasControl(s string) bool {
	return strings.ContainsFunc(s, isASCIIControl) || strings.ContainsRune(s, utf8.RuneError)
}

func sshUser(l location) (location, error) {
	l.user = cmp.Or(l.user, "git")
	if !plainName.MatchString(l.user) {
		return l, fail(InvalidSource,
			"the user name in the URL has characters other than letters, digits, dot, dash and underscore", urlForms)
	}
	if strings.HasPrefix(l.user, "-") {
		return l, fail(InvalidSource, "the user name in the URL begins with a dash and could be mistaken for an option",
			urlForms)
	}
	return l, nil
}

func badHost(h string) string {
	switch {
	case h == "":
		return "is missing"
	case strings.HasPrefix(h, "-"):
		return "begins with a dash and could be mistaken for an option"
	case net.ParseIP(strings.SplitN(h, "%", 2)[0]) != nil:
		return ""
	case !plainName.MatchString(h):
		return "has characters other than letters, digits, dots and dashes"
	}
	return ""
}

// badRemotePath returns why a decoded path must not be sent to a server, or "". Over SSH, a shell reads it.
func badRemotePath(p string) string {
	switch {
	case p == "" || p == "/":
		return "is empty"
	case hasControl(p):
		return "contains a control character"
	case strings.ContainsAny(p, "'\"!`$\\;|&<>*?(){}"):
		return "contains a shell metacharacter"
	case strings.HasPrefix(p, "/-"):
		return "begins with a dash and could be mistaken for an option"
	}
	for _, part := range strings.Split(p, "/") {
		if part == ".." {
			return "has .. in it"
		}
	}
	return ""
}

// badRefName returns why a name breaks the rules of git check-ref-format or looks like an option, or "".
func badRefName(name string) string {
	switch {
	case len(name) > 250:
		return "is longer than 250 bytes"
	case hasControl(name), strings.ContainsAny(name, ` ~^:?*[\`):
		return "contains a space, a control character or one of ~ ^ : ? * [ \\"
	case strings.Contains(name, ".."):
		return "has .. in it"
	case strings.HasPrefix(name, "-"):
		return "begins with a dash and could be mistaken for an option"
	case name == "@" || name == "HEAD" || strings.Contains(name, "@{"):
		return "is reserved by Git"
	case strings.HasSuffix(name, "."):
		return "ends in a dot"
	}
	for _, part := range strings.Split(name, "/") {
		switch {
		case part == "":
			return "has an empty part (a slash at an end, or two in a row)"
		case strings.HasPrefix(part, "."), strings.HasSuffix(part, ".lock"):
			return "has a part that begins with a dot or ends in .lock"
		case strings.HasPrefix(part, "-"):
			return "has a part that begins with a dash and could be mistaken for an option"
		}
	}
	return ""
}

func badSubPath(p string) string {
	if p == "" {
		return ""
	}
	if strings.HasPrefix(p, "/") {
		return "is absolute"
	}
	trimmed := strings.TrimSuffix(p, "/")
	for _, part := range strings.Split(trimmed, "/") {
		if part == ".." {
			return "has .. in it"
		}
		if part == "." && trimmed == "." {
			return "" // "." is the root
		}
		if kind, why := classifyName(part); kind != nameValid {
			return "has a part that " + why
		}
	}
	return ""
}

// cleanSubPath returns a valid Spec.Path in the form that listings use.
func cleanSubPath(p string) string {
	p = strings.TrimSuffix(p, "/")
	if p == "." {
		return ""
	}
	return p
}

func isLoopback(host string) bool {
	if strings.EqualFold(host, "localhost") {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}
