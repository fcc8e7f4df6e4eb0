package git

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"
	"golang.org/x/crypto/ssh"
)

// sshSession is a session over SSH. It uses no ssh program, agent or ssh_config: the Spec has all settings.
type sshSession struct {
	key    poolKey
	loc    location
	config *ssh.ClientConfig
	limits Limits
	// fileOrder has the host key algorithms in the order of known_hosts.
	fileOrder []string

	pool    *pool
	release func() // frees its slot
	conn    *watchedConn
	client  *ssh.Client
	session *ssh.Session
	stop    func() bool // detaches conn from the context
	stdin   io.WriteCloser
	stdout  io.Reader
	stderr  headBuffer

	isServiceStarted bool
	hasExited        bool
	hasFailed        bool
}

func openSSH(spec Spec, l location, limits Limits) (*sshSession, error) {
	signer, err := parseKey(spec.Auth)
	if err != nil {
		return nil, err
	}
	hosts, err := readKnownHosts(spec.Auth.KnownHosts)
	if err != nil {
		return nil, err
	}
	config := &ssh.ClientConfig{
		User:          l.user,
		Auth:          []ssh.AuthMethod{ssh.PublicKeys(signer)},
		ClientVersion: "SSH-2.0-gitopsd",
	}
	fileOrder := hosts.configure(config, l.address())
	spec.URL = l.user + "@" + l.address()
	key := poolKey{l.address(), spec.pollKey(), limits.Stall}
	return &sshSession{
		key: key, loc: l, limits: limits, config: config, fileOrder: fileOrder, stderr: headBuffer{limit: 4096},
	}, nil
}

func (l location) address() string {
	return net.JoinHostPort(l.host, cmp.Or(l.port, "22"))
}

func parseKey(a Auth) (ssh.Signer, error) {
	if strings.TrimSpace(a.PrivateKey) == "" {
		return nil, fail(AuthFailed, "no private key is set, and SSH needs one",
			"create one with ssh-keygen -t ed25519, pass it with --key-file, and add the .pub file as a deploy key")
	}
	signer, err := ssh.ParsePrivateKey([]byte(a.PrivateKey))
	isEncrypted := errors.As(err, new(*ssh.PassphraseMissingError))
	if isEncrypted && a.Passphrase != "" {
		signer, err = ssh.ParsePrivateKeyWithPassphrase([]byte(a.PrivateKey), []byte(a.Passphrase))
	}
	switch {
	case err == nil:
		return signer, nil
	case strings.Contains(a.PrivateKey, "BEGIN ENCRYPTED PRIVATE KEY"):
		return nil, fail(AuthFailed, "the private key is in encrypted PKCS#8 format, which is not supported",
			"convert it to the OpenSSH format with `ssh-keygen -p -f KEYFILE`")
	case isEncrypted && a.Passphrase == "":
		return nil, fail(AuthFailed, "the private key needs a passphrase", "use --passphrase-file, or a key without one")
	case isEncrypted:
		return nil, fail(AuthFailed, "cannot decrypt the private key", "check the passphrase")
	}
	return nil, fail(AuthFailed, "cannot parse the private key", "pass the whole private key file, not the .pub file")
}

// openSession opens a channel on the connection that was kept, or else on a new one.
func (r *sshSession) openSession(ctx context.Context) (*ssh.Session, error) {
	r.release = poolFor(r.key).awaitSlot(ctx)
	r.pool = poolFor(r.key)
	if kept := r.pool.takeSSH(); kept != nil {
		r.watch(ctx, kept.conn)
		timeout := time.AfterFunc(reuseTimeout, func() { _ = kept.conn.Close() })
		session, err := kept.client.NewSession()
		if timeout.Stop() && err == nil {
			r.client = kept.client
			return session, nil
		}
		r.stop()
		_ = kept.client.Close()
		r.pool.retire() // its other connections are likely to fail too
		r.pool = poolFor(r.key)
	}
	session, err := r.dial(ctx)
	if errors.Is(err, HostKeyMismatch) && !slices.Equal(r.config.HostKeyAlgorithms, r.fileOrder) {
		// Releases up to 0.9.0 asked for the first listed key, which must keep working if a later one is stale.
		r.stop()
		r.config.HostKeyAlgorithms = r.fileOrder
		return r.dial(ctx)
	}
	return session, err
}

// dial opens a channel on a new connection.
func (r *sshSession) dial(ctx context.Context) (*ssh.Session, error) {
	conn, err := dialWatched(ctx, r.loc.address(), r.limits.Stall)
	if err != nil {
		return nil, connectionError(err)
	}
	r.watch(ctx, conn)
	c, chans, reqs, err := ssh.NewClientConn(conn, r.loc.address(), r.config)
	if err != nil {
		conn.Close()
		return nil, r.sshError(ctx, err)
	}
	r.client = ssh.NewClient(c, chans, reqs)
	session, err := r.client.NewSession()
	if err != nil {
		return nil, r.sshError(ctx, err)
	}
	return session, nil
}

// watch closes the connection when the context is done, which interrupts a blocked read.
func (r *sshSession) watch(ctx context.Context, conn *watchedConn) {
	r.stop = context.AfterFunc(ctx, func() { conn.Close() })
	r.conn = conn
}

// connect starts a command on the server. Its %s stands for the repository's path.
func (r *sshSession) connect(ctx context.Context, command string) error {
	session, err := r.openSession(ctx)
	if err != nil {
		return err
	}
	r.session = session
	session.Stderr = &r.stderr
	if r.stdin, err = session.StdinPipe(); err != nil {
		return r.sshError(ctx, err)
	}
	if r.stdout, err = session.StdoutPipe(); err != nil {
		return r.sshError(ctx, err)
	}
	dir := r.loc.path
	if !r.loc.scp && strings.HasPrefix(dir, "/~") {
		dir = dir[1:] // relative to a home directory; see gitprotocol-pack(5)
	}
	// badRemotePath rejects all shell metacharacters, so the path cannot escape the quotes.
	if err := session.Start(fmt.Sprintf(command, dir)); err != nil {
		return r.sshError(ctx, err)
	}
	return nil
}

func (r *sshSession) sshError(ctx context.Context, err error) error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	if cause := cmp.Or(ctx.Err(), r.conn.stallError()); cause != nil {
		return cause
	}
	if r.client == nil && errors.Is(err, io.EOF) {
		return errNoAnswer
	}
	if strings.Contains(err.Error(), "unable to authenticate") {
		return fail(AuthFailed, "the server rejected the key for user "+r.loc.user,
			"give the public key read access to the repository, and check the user name in the URL")
	}
	return fail(Unreachable, "the SSH connection failed: "+printable(err.Error(), 200), "")
}

func (r *sshSession) advertise(ctx context.Context, service string) (*advertisement, *capability.List, error) {
	if err := r.connect(ctx, service+" '%s'"); err != nil {
		return nil, nil, err
	}
	r.isServiceStarted = true
	a, capabilities, err := readAdvert(limitedRefs(ctx, r.stdout), false)
	if err != nil {
		return nil, nil, r.diagnose(ctx, err)
	}
	return a, capabilities, nil
}

func (r *sshSession) uploadPack(
	_ context.Context, request *packp.UploadPackRequest, filter responseFilter,
) (*packp.UploadPackResponse, error) {
	var out bytes.Buffer
	err := request.UploadRequest.Encode(&out)
	if err == nil {
		err = request.UploadHaves.Encode(&out, false)
	}
	if err == nil {
		err = pktline.NewEncoder(&out).EncodeString("done\n")
	}
	if err != nil {
		return nil, err
	}
	if _, err := out.WriteTo(r.stdin); err != nil {
		return nil, streamError(err)
	}
	response := packp.NewUploadPackResponse(request)
	decodeErr := response.Decode(io.NopCloser(filter(r.stdout)))
	return response, decodeErr
}

func (r *sshSession) receivePack(_ context.Context, request *packp.ReferenceUpdateRequest) error {
	var out bytes.Buffer
	if err := request.Encode(&out); err != nil {
		return err
	}
	if _, err := out.WriteTo(r.stdin); err != nil {
		return streamError(err)
	}
	_ = r.stdin.Close()
	defer r.waitForExit() // lets the server finish its hooks
	report := limitedPushReport(r.stdout)
	if request.Capabilities.Supports(capability.Sideband64k) {
		channels := sideband.NewDemuxer(sideband.Sideband64k, report)
		channels.Progress = request.Progress
		report = channels
	}
	return decodePushReport(report)
}

// diagnose reports a cancellation or stall as such, and explains a truncated response with the command's stderr.
func (r *sshSession) diagnose(ctx context.Context, err error) error {
	r.hasFailed = true
	if cause := cmp.Or(ctx.Err(), r.conn.stallError()); cause != nil {
		return cause
	}
	if errors.Is(err, errTruncated) {
		r.waitForExit()
		if message := r.stderr.text(); message != "" {
			return serverError(message)
		}
	}
	return err
}

// waitForExit waits briefly for the command to exit, because stderr may arrive after stdout has ended. It then closes
// the connection.
func (r *sshSession) waitForExit() {
	if r.hasExited {
		return
	}
	r.hasExited = true
	timeout := time.AfterFunc(3*time.Second, func() { r.client.Close() })
	defer timeout.Stop()
	_ = r.session.Wait()
	r.client.Close()
}

func (r *sshSession) close() {
	if r.release != nil {
		defer r.release()
	}
	if r.isServiceStarted {
		_, _ = r.stdin.Write(pktline.FlushPkt) // lets a server that waits for a request exit without an error
		_ = r.stdin.Close()
		_ = r.session.Close()
	}
	isOpen := r.stop != nil && r.stop()
	switch {
	case r.client == nil:
	case isOpen && r.isServiceStarted && !r.hasFailed && !r.hasExited:
		r.pool.keepSSH(r.conn, r.client)
	default:
		r.client.Close()
	}
}

// headBuffer keeps the first limit bytes that are written to it.
type headBuffer struct {
	limit int
	mu    sync.Mutex
	buf   []byte
}

func (t *headBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if room := t.limit - len(t.buf); room > 0 {
		t.buf = append(t.buf, p[:min(room, len(p))]...)
	}
	return len(p), nil
}

func (t *headBuffer) text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.buf))
}
