package git

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

// knownHosts verifies SSH servers against known_hosts entries.
type knownHosts struct {
	check ssh.HostKeyCallback
	lines []string // as given to the library, which reports matches by line number
}

// systemKnownHosts lists the files that apply to a source without entries of its own.
func systemKnownHosts() []string {
	files := []string{"/etc/ssh/ssh_known_hosts"}
	home, _ := os.UserHomeDir()
	if home == "" { // systemd sets HOME only for units with User=
		if u, err := user.LookupId(strconv.Itoa(os.Getuid())); err == nil {
			home = u.HomeDir
		}
	}
	if home == "" {
		return files
	}
	return append(files, filepath.Join(home, ".ssh", "known_hosts"))
}

// readKnownHosts parses text, or the system's files if text is empty.
func readKnownHosts(text string) (*knownHosts, error) {
	k := &knownHosts{}
	if strings.TrimSpace(text) != "" {
		if err := k.add("known_hosts", text); err != nil {
			return nil, err
		}
		if len(k.lines) == 0 {
			return nil, fail(InvalidSource, "known_hosts has no valid entry", "each line is: host key-type key")
		}
		err := k.load()
		return k, err
	}
	files := systemKnownHosts()
	found := false
	for _, name := range files {
		raw, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := k.add(name, string(raw)); err != nil {
			return nil, err
		}
		found = true
	}
	if !found {
		return nil, fail(HostKeyUnknown, "there is no known_hosts file to verify the SSH server",
			"use --known-hosts-file, or add the server's key to "+strings.Join(files, " or "))
	}
	if err := k.load(); err != nil {
		return nil, err
	}
	return k, nil
}

// add keeps the valid lines of a file. Like OpenSSH, it skips the others, but a revocation is never skipped.
func (k *knownHosts) add(name, text string) error {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); isKnownHostsEntry(line) {
			k.lines = append(k.lines, line)
		} else if strings.HasPrefix(line, "@revoked") {
			return fail(InvalidSource, fmt.Sprintf("%s:%d: invalid @revoked entry", name, i+1),
				"write: @revoked host key-type key")
		}
	}
	return nil
}

// hostPatterns matches a hashed host name or a list of patterns.
var hostPatterns = regexp.MustCompile(
	`^(\|1(\|[A-Za-z0-9+/]{27}=){2}|(!?(\[[^][,]+\]:[0-9*?]+|[^][,!|#@]+)(,+|$))+)$`)

func isKnownHostsEntry(line string) bool {
	fields := strings.Fields(line)
	if len(fields) > 0 && (fields[0] == "@cert-authority" || fields[0] == "@revoked") {
		fields = fields[1:]
	}
	if len(fields) < 3 || !hostPatterns.MatchString(fields[0]) {
		return false
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(fields[1] + " " + fields[2]))
	return err == nil && key.Type() == fields[1]
}

// load passes the lines to the library, which reads only files.
func (k *knownHosts) load() error {
	f, err := os.CreateTemp("", "gitopsd-known-hosts-")
	if err == nil {
		defer os.Remove(f.Name())
		_, err = f.WriteString(strings.Join(k.lines, "\n"))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fail(StoreFailed, "cannot write a temporary file: "+err.Error(), "check the free disk space")
	}
	if k.check, err = knownhosts.New(f.Name()); err != nil {
		return fail(InvalidSource, "cannot read known_hosts: "+printable(err.Error(), 200),
			"each line is: host key-type key")
	}
	return nil
}

// probeKey matches no entry, so a known_hosts callback returns an error that lists the keys of a host.
type probeKey struct{}

func (probeKey) Type() string                        { return "probe" }
func (probeKey) Marshal() []byte                     { return nil }
func (probeKey) Verify([]byte, *ssh.Signature) error { return errors.New("probe") }

// entries returns the keys and certificate authorities listed for addr.
func (k *knownHosts) entries(addr string) []knownhosts.KnownKey {
	if e, ok := errors.AsType[*knownhosts.KeyError](k.check(addr, &net.TCPAddr{IP: net.IPv4zero}, probeKey{})); ok {
		return e.Want
	}
	return nil
}

func (k *knownHosts) isAuthority(key knownhosts.KnownKey) bool {
	return strings.HasPrefix(k.lines[key.Line-1], "@cert-authority")
}

// configure sets up host verification for addr. It offers only algorithms that known_hosts can verify: a server with
// several keys might otherwise present one that is not listed. It also returns them in the order of the file.
func (k *knownHosts) configure(config *ssh.ClientConfig, addr string) (fileOrder []string) {
	listed := addr
	host, _, _ := net.SplitHostPort(addr)
	if len(k.entries(addr)) == 0 {
		// An authority listed without a port, such as for *.example.com, covers all ports.
		if plain := net.JoinHostPort(host, "22"); slices.ContainsFunc(k.entries(plain), k.isAuthority) {
			listed = plain
		}
	}
	entries := k.entries(listed)
	hasAuthority := slices.ContainsFunc(entries, k.isAuthority)
	if hasAuthority {
		config.HostKeyAlgorithms = []string{
			ssh.CertAlgoED25519v01, ssh.CertAlgoECDSA256v01, ssh.CertAlgoECDSA384v01, ssh.CertAlgoECDSA521v01,
			ssh.CertAlgoRSASHA512v01, ssh.CertAlgoRSASHA256v01,
		}
	}
	for _, e := range entries {
		switch {
		case k.isAuthority(e):
		case e.Key.Type() == ssh.KeyAlgoRSA:
			config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256)
		default:
			config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, e.Key.Type())
		}
	}
	fileOrder = config.HostKeyAlgorithms
	config.HostKeyAlgorithms = preferLikeOpenSSH(fileOrder)
	if hasAuthority { // last, so that a server without a certificate gets a precise error
		config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, ssh.SupportedAlgorithms().HostKeys...)
		fileOrder = append(fileOrder, ssh.SupportedAlgorithms().HostKeys...)
	}
	config.HostKeyCallback = func(_ string, at net.Addr, key ssh.PublicKey) error {
		err := k.check(listed, at, key)
		cert, isCert := key.(*ssh.Certificate)
		if err == nil || !isCert {
			return hostKeyError(err, addr, key)
		}
		// The certified key may also be listed by itself.
		if plainErr := k.check(listed, at, cert.Key); plainErr == nil || !hasAuthority {
			return hostKeyError(plainErr, addr, cert.Key)
		}
		return fail(HostKeyMismatch, "invalid host certificate of "+addr+": "+printable(err.Error(), 200),
			"renew the certificate, or correct the @cert-authority line in known_hosts")
	}
	return fileOrder
}

// preferLikeOpenSSH orders host key algorithms: certificates, Ed25519, ECDSA, and then the rest.
func preferLikeOpenSSH(algorithms []string) []string {
	rank := func(name string) int {
		return slices.IndexFunc([]string{"-cert-", "ed25519", "ecdsa", ""}, func(kind string) bool {
			return strings.Contains(name, kind)
		})
	}
	return slices.SortedStableFunc(slices.Values(algorithms), func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
}

func hostKeyError(err error, addr string, key ssh.PublicKey) error {
	if err == nil {
		return nil
	}
	name := knownhosts.Normalize(addr)
	shown := key.Type() + " " + ssh.FingerprintSHA256(key)
	var revoked *knownhosts.RevokedError
	var keyErr *knownhosts.KeyError
	switch {
	case errors.As(err, &revoked):
		return fail(HostKeyMismatch, "the host key that "+name+" presented ("+shown+
			") is marked as revoked in known_hosts", "contact the server's administrator")
	case errors.As(err, &keyErr) && len(keyErr.Want) > 0:
		var known []string
		for _, k := range keyErr.Want {
			known = append(known, k.Key.Type()+" "+ssh.FingerprintSHA256(k.Key))
		}
		return fail(HostKeyMismatch, "the server "+name+" presented a different host key ("+shown+
			") than known_hosts has ("+strings.Join(known, ", ")+"): possible man-in-the-middle attack",
			"if the server's key was changed on purpose, put the new one in known_hosts")
	case errors.As(err, &keyErr):
		return fail(HostKeyUnknown, "known_hosts has no key for "+name+"; it presented "+shown,
			"verify that fingerprint with the server's administrator, then add the line: "+
				knownhosts.Line([]string{addr}, key))
	}
	return fail(HostKeyUnknown, "cannot verify the server's host key: "+printable(err.Error(), 200), "")
}
