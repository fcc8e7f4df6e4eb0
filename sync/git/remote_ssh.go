package git

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

// sshRemote speaks to git-upload-pack at the other end of an SSH session. No ssh program, agent or
// ssh_config takes part: what a source needs is in its Spec.
type sshRemote struct {
	loc    location
	config *ssh.ClientConfig
	limits Limits

	conn    *watchedConn
	client  *ssh.Client
	session *ssh.Session
	stop    func() bool
	in      io.WriteCloser
	out     *pktReader
	reading *limitReader
	stderr  *tailBuffer
	advert  *advert
	service string // empty, or git-receive-pack for a push
}

func openSSH(spec Spec, l location, limits Limits) (*sshRemote, error) {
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
	hosts.configure(config, l.address())
	return &sshRemote{loc: l, limits: limits, config: config}, nil
}

func (l location) address() string {
	port := l.port
	if port == "" {
		port = "22"
	}
	return net.JoinHostPort(l.host, port)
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

// connect starts a command on the server. Its %s stands for the repository's path.
func (r *sshRemote) connect(ctx context.Context, command string) error {
	conn, err := dialWatched(ctx, r.loc.address(), r.limits.Stall)
	if err != nil {
		return httpError(err)
	}
	// Closing the connection is what ends a read that waits when the context ends.
	r.stop = context.AfterFunc(ctx, func() { conn.Close() })
	r.conn = conn
	c, chans, reqs, err := ssh.NewClientConn(conn, r.loc.address(), r.config)
	if err != nil {
		conn.Close()
		return r.sshError(ctx, err)
	}
	r.client = ssh.NewClient(c, chans, reqs)
	session, err := r.client.NewSession()
	if err != nil {
		return r.sshError(ctx, err)
	}
	r.session, r.stderr = session, &tailBuffer{}
	session.Stderr = r.stderr
	if r.in, err = session.StdinPipe(); err != nil {
		return r.sshError(ctx, err)
	}
	out, err := session.StdoutPipe()
	if err != nil {
		return r.sshError(ctx, err)
	}
	r.reading = limitedRefs(ctx, out)
	dir := r.loc.path
	if !r.loc.scp && strings.HasPrefix(dir, "/~") {
		dir = dir[1:] // relative to a home directory; see gitprotocol-pack(5)
	}
	// badRemotePath refuses every character that a shell could read as its own, so the quotes can't be left.
	if err := session.Start(fmt.Sprintf(command, dir)); err != nil {
		return r.sshError(ctx, err)
	}
	return nil
}

func (r *sshRemote) sshError(ctx context.Context, err error) error {
	var own *Error
	if errors.As(err, &own) {
		return own
	}
	if cause := cmp.Or(ctx.Err(), r.conn.stallError()); cause != nil {
		return cause
	}
	if strings.Contains(err.Error(), "unable to authenticate") {
		return fail(AuthFailed, "the server rejected the key for user "+r.loc.user,
			"give the public key read access to the repository, and check the user name in the URL")
	}
	return fail(Unreachable, "the SSH connection failed: "+printable(err.Error(), 200), "")
}

func (r *sshRemote) refs(ctx context.Context) (*advert, error) {
	if err := r.connect(ctx, cmp.Or(r.service, uploadPack)+" '%s'"); err != nil {
		return nil, err
	}
	a, out, err := readAdvert(r.reading, false)
	if err != nil {
		return nil, r.readError(ctx, err)
	}
	r.advert, r.out = a, out
	return a, nil
}

// readError prefers what the server wrote to its error stream over an answer that just ends.
func (r *sshRemote) readError(ctx context.Context, err error) error {
	if cause := cmp.Or(ctx.Err(), r.conn.stallError()); cause != nil {
		return cause
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		r.ended()
		if said := r.stderr.text(); said != "" {
			return serverSaid(said)
		}
	}
	return streamError(err)
}

// ended waits until the error stream has arrived as well: the two streams end in any order. A server
// that keeps the session open after its answer has ended is not waited for long.
func (r *sshRemote) ended() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = r.session.Wait()
	}()
	patience := time.NewTimer(3 * time.Second)
	defer patience.Stop()
	select {
	case <-done:
	case <-patience.C:
	}
	r.client.Close()
	<-done
}

func (r *sshRemote) fetch(ctx context.Context, req fetchRequest, sink func(io.Reader) error) ([]string, error) {
	if r.advert == nil {
		if _, err := r.refs(ctx); err != nil {
			return nil, err
		}
	}
	body, err := req.encode(r.advert)
	if err != nil {
		return nil, err
	}
	*r.reading = *limitedPack(ctx, r.reading.r, r.limits.Pack)
	if _, err := io.Copy(r.in, bytes.NewReader(body)); err != nil {
		return nil, r.readError(ctx, fmt.Errorf("send the request: %w", err))
	}
	shallow, err := readPack(r.out, r.advert, sink)
	if err != nil {
		return nil, r.readError(ctx, err)
	}
	return shallow, nil
}

func (r *sshRemote) close() {
	if r.stop != nil {
		r.stop()
	}
	if r.client != nil {
		if r.in != nil && r.advert != nil {
			_, _ = r.in.Write([]byte("0000")) // nothing more is wanted
			_ = r.in.Close()
		}
		r.client.Close()
	}
}

// tailBuffer keeps the first 4 KiB of a server's error stream.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if room := 4096 - len(t.buf); room > 0 {
		t.buf = append(t.buf, p[:min(room, len(p))]...)
	}
	return len(p), nil
}

func (t *tailBuffer) text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.buf))
}
