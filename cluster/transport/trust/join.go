package trust

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// protocolVersion is the version of the protocol of Registrar, Join and Renew.
const protocolVersion = 1

const (
	// MaxFacts is the maximum size of a joining machine's node attributes, in bytes.
	MaxFacts       = 16 << 10
	maxCertRequest = 32 << 10
	// maxCertResponse leaves room for Admission.Welcome.
	maxCertResponse = 256 << 10
)

// hello is the server's first frame on ProtoJoin. Its time lets a machine detect a wrong clock before it checks a
// certificate's validity period.
type hello struct {
	Exchange int       `json:"exchange"`
	Version  string    `json:"version"`
	Time     time.Time `json:"time"`
}

// certRequest is the frame that a joining or renewing node sends.
type certRequest struct {
	Exchange int       `json:"exchange"`
	Version  string    `json:"version,omitempty"`
	Time     time.Time `json:"time"`
	Request  []byte    `json:"request"` // the CSR

	// To join only.
	Token string          `json:"token,omitempty"`
	Name  string          `json:"name,omitempty"`
	Facts json.RawMessage `json:"facts,omitempty"`
}

// certResponse is the server's last frame.
type certResponse struct {
	Refused     *Refusal        `json:"refused,omitempty"`
	Certificate []byte          `json:"certificate,omitempty"`
	Sealed      []byte          `json:"sealed,omitempty"` // the certificate, if Registrar.Seal encrypted it
	Roots       string          `json:"roots,omitempty"`
	Welcome     json.RawMessage `json:"welcome,omitempty"`
}

func writeFrame(w io.Writer, limit int, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if len(b) > limit {
		return Refuse(CodeRequest, "message of %d bytes exceeds the limit of %d", len(b), limit)
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

// readFrame accepts unknown fields, because the peer may run a newer version.
func readFrame(r io.Reader, limit int, v any) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > uint32(limit) {
		return Refuse(CodeRequest, "message of %d bytes exceeds the limit of %d", n, limit)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return Refuse(CodeRequest, "malformed message") // the error of encoding/json quotes it
	}
	return nil
}

// Candidate is a machine that requests to join. All fields except Key, Node and Address are its own unverified claims.
type Candidate struct {
	Token   Token
	Key     Fingerprint // the key of its verified CSR
	Node    string      // the id that its key gives: NodeID(Key)
	Name    string      // its display name
	Version string      // of its gitopsd
	Address string      // its remote address
	Facts   json.RawMessage
}

// Admission is the result of admitting a candidate.
type Admission struct {
	Node    string
	Role    Role
	Welcome json.RawMessage // what the node needs to start, such as gossip keys and addresses; at most 128 KiB
}

// Backend gives a Registrar access to the cluster state. Its methods may be called concurrently, and return when their
// context ends. A Refusal that an error wraps is sent to the client unchanged. Other errors are logged and sent as
// CodeUnavailable.
type Backend interface {
	// Authority returns the current CA from this server's replica.
	Authority() (*Authority, error)
	// Admit checks the token first, with Record.Check, so that unauthenticated clients learn nothing. It then checks
	// the name, version and node attributes. It writes the node and the used record in one Raft entry, which fails if
	// the record has changed meanwhile. For a token that the same key has used, it returns the same Admission, or
	// CodeRevoked if that node has since been removed. Otherwise it rejects a Candidate.Node that already exists.
	Admit(ctx context.Context, c Candidate) (Admission, error)
	// Member returns the role of a renewing node, or a refusal with CodeRevoked if the node was removed. It needs no
	// quorum.
	Member(ctx context.Context, p Peer) (Role, error)
}

// Registrar serves JoinRoutes on a server.
type Registrar struct {
	Port    *Port
	Backend Backend
	// Seal encrypts a renewed certificate for its node, because the client that presents p may have stolen that
	// certificate or forged it with a stolen CA key. If Seal is nil or returns nil, the certificate is sent
	// unencrypted, for a node that could not decrypt it.
	Seal    func(p Peer, certificate []byte) ([]byte, error)
	Version string           // of this gitopsd
	Now     func() time.Time // wall clock; nil = time.Now
	Logger  *slog.Logger     // nil = none
}

// Limits of a registrar: concurrent connections per route, those from one address, and the duration of each.
const (
	maxConns           = 256
	maxConnsPerAddress = 32
	exchangeTime       = 20 * time.Second
)

// Run serves until ctx ends or the port stops. It closes the routes, and returns after its goroutines have exited.
func (r *Registrar) Run(ctx context.Context) error {
	reg := *r
	if reg.Now == nil {
		reg.Now = time.Now
	}
	if reg.Logger == nil {
		reg.Logger = slog.New(slog.DiscardHandler)
	}
	var work sync.WaitGroup
	for proto, handle := range map[string]func(context.Context, net.Conn) error{ProtoJoin: reg.join, ProtoRenew: reg.renew} {
		work.Go(func() { reg.serve(ctx, proto, handle) })
	}
	work.Wait()
	return nil
}

func (r *Registrar) serve(ctx context.Context, proto string, handle func(context.Context, net.Conn) error) {
	var work sync.WaitGroup
	defer work.Wait()
	l := r.Port.Listener(proto)
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	log := &refusalLog{log: r.Logger}
	limiter := NewCrowd(maxConns, maxConnsPerAddress)
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		if err := limiter.Enter(c); err != nil {
			_ = c.Close()
			log.record(c.RemoteAddr().String(), proto, err)
			continue
		}
		work.Go(func() {
			defer limiter.Leave(c)
			defer c.Close()
			ctx, cancel := context.WithTimeout(ctx, exchangeTime)
			defer cancel()
			defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })()
			if err := handle(ctx, c); err != nil {
				log.record(c.RemoteAddr().String(), proto, err)
			}
		})
	}
}

// join is the server's side of Join.
func (r *Registrar) join(ctx context.Context, c net.Conn) error {
	if err := writeFrame(c, maxGreeting, hello{protocolVersion, r.Version, r.Now().UTC()}); err != nil {
		return err
	}
	return r.respond(c, nil, func(q certRequest, key Fingerprint) (Admission, error) {
		t, err := ParseToken(q.Token)
		if err != nil {
			return Admission{}, Refuse(CodeTokenUnknown, "%s", err)
		}
		odd := func(c rune) bool { return !unicode.IsPrint(c) }
		if q.Name == "" || len(q.Name) > 64 || len(q.Version) > 64 || strings.ContainsFunc(q.Name+q.Version, odd) {
			return Admission{}, Refuse(CodeRequest,
				"the node name must have 1 to 64 printable characters and the version at most 64; got %d and %d",
				len(q.Name), len(q.Version))
		}
		if len(q.Facts) > MaxFacts {
			return Admission{}, Refuse(CodeRequest, "node attributes of %d bytes exceed the limit of %d", len(q.Facts),
				MaxFacts)
		}
		return r.Backend.Admit(ctx, Candidate{
			Token: t, Key: key, Node: NodeID(key), Name: q.Name, Version: q.Version, Address: c.RemoteAddr().String(), Facts: q.Facts,
		})
	})
}

// renew is the server's side of Renew.
func (r *Registrar) renew(ctx context.Context, c net.Conn) error {
	peer, ok := PeerOf(c)
	if !ok {
		return errors.New("the route must require client certificates")
	}
	var seal func([]byte) ([]byte, error)
	if r.Seal != nil {
		seal = func(certificate []byte) ([]byte, error) { return r.Seal(peer, certificate) }
	}
	return r.respond(c, seal, func(certRequest, Fingerprint) (Admission, error) {
		role, err := r.Backend.Member(ctx, peer)
		return Admission{Node: peer.Node, Role: role}, err
	})
}

// respond reads a request, authorizes it, signs the certificate, and encrypts it if possible. The caller logs the
// returned error.
func (r *Registrar) respond(c net.Conn, seal func([]byte) ([]byte, error), authorize func(certRequest, Fingerprint) (Admission, error)) error {
	a, err := r.decide(c, authorize)
	if err == nil && seal != nil {
		if a.Sealed, err = seal(a.Certificate); a.Sealed != nil {
			a.Certificate = nil
		}
	}
	if err != nil {
		refused, ok := errors.AsType[*Refusal](err)
		if !ok {
			refused = Refuse(CodeUnavailable,
				"the server failed to process the request; check its log and try again with the same token and key")
		}
		a = certResponse{Refused: refused}
	}
	writeErr := writeFrame(c, maxCertResponse, a)
	return errors.Join(err, writeErr)
}

func (r *Registrar) decide(c net.Conn, authorize func(certRequest, Fingerprint) (Admission, error)) (certResponse, error) {
	var q certRequest
	if err := readFrame(c, maxCertRequest, &q); err != nil {
		return certResponse{}, err
	}
	if q.Exchange != protocolVersion {
		return certResponse{}, protocolMismatch(q.Exchange, q.Version, r.Version)
	}
	now := r.Now()
	if err := checkSkew(q.Time, now); err != nil {
		return certResponse{}, err
	}
	key, err := RequestKey(q.Request)
	if err != nil {
		return certResponse{}, err
	}
	admission, err := authorize(q, key)
	if err != nil {
		return certResponse{}, err
	}
	authority, err := r.Backend.Authority()
	if err != nil {
		return certResponse{}, err
	}
	cert, err := authority.Issue(q.Request, admission.Node, admission.Role, now)
	return certResponse{Certificate: cert, Roots: string(authority.Roots().PEM()), Welcome: admission.Welcome}, err
}

func protocolMismatch(n int, theirs, ours string) error {
	return Refuse(CodeVersion, "the joining node runs gitopsd %.40q (join protocol %d), "+
		"but the cluster runs %.40q (join protocol %d); install the same version on both",
		theirs, n, ours, protocolVersion)
}

// Joining is what a machine needs to join a cluster.
type Joining struct {
	Address string // of the port of any server
	Token   Token
	Key     *Key   // saved beforehand: if the response is lost, the same key may present the token again
	Name    string // the node's display name
	Version string // of this gitopsd
	Facts   json.RawMessage
	Now     func() time.Time                                                     // wall clock; nil = time.Now
	Dial    func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP
}

// Join joins the token's cluster. It returns the node's identity, which is not saved yet, and Admission.Welcome. The
// error wraps the Refusal of either side, if any. No secret is sent before the server has proved that it belongs to
// that cluster.
func Join(ctx context.Context, j Joining) (*Identity, json.RawMessage, error) {
	if j.Now == nil {
		j.Now = time.Now
	}
	if j.Dial == nil {
		j.Dial = new(net.Dialer).DialContext
	}
	id, welcome, err := j.join(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("join the cluster at %s: %w", j.Address, explain(err))
	}
	return id, welcome, nil
}

func (j *Joining) join(ctx context.Context) (*Identity, json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTime)
	defer cancel()
	request, err := j.Key.Request()
	if err != nil {
		return nil, nil, err
	}
	raw, err := j.Dial(ctx, "tcp", j.Address)
	if err != nil {
		return nil, nil, err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })()
	var server Peer
	c := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{ProtoJoin},
		InsecureSkipVerify: true, // skips host name checks; VerifyConnection requires a server of the token's cluster
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			server, err = verifyPinned(state.PeerCertificates, j.Token.Root)
			return err
		},
	})
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, nil, err
	}
	var h hello
	if err := readFrame(c, maxGreeting, &h); err != nil {
		return nil, nil, err
	}
	// Check the clocks first, because skew explains a certificate that is outside its validity period.
	if err := checkSkew(j.Now(), h.Time); err != nil {
		return nil, nil, err
	}
	if err := server.checkTime(j.Now(), 0); err != nil {
		return nil, nil, err
	}
	if h.Exchange != protocolVersion {
		return nil, nil, protocolMismatch(protocolVersion, j.Version, h.Version)
	}
	q := certRequest{Exchange: protocolVersion, Version: j.Version, Time: j.Now().UTC(), Request: request, Token: j.Token.Word(), Name: j.Name, Facts: j.Facts}
	id, a, err := requestCertificate(c, q, j.Key, server.Cluster, nil)
	return id, a.Welcome, err
}

// verifyPinned checks that a chain belongs to a server and chains to the pinned root. The chain must include that root,
// because only its hash is known. The validity period is not checked.
func verifyPinned(chain []*x509.Certificate, pin Fingerprint) (Peer, error) {
	for _, c := range chain {
		if sha256.Sum256(c.Raw) != pin {
			continue
		}
		if _, err := rootCluster(c); err != nil {
			return Peer{}, err
		}
		p, err := newRoots([]*x509.Certificate{c}, nil).verify(chain, x509.ExtKeyUsageServerAuth)
		if err == nil && p.Role != RoleServer {
			err = Refuse(CodeRole, "node %s at this address is a %s; join at the address of a server", p.Node, p.Role)
		}
		return p, err
	}
	return Peer{}, Refuse(CodeOtherCluster,
		"the machine at this address is not in the token's cluster (root %s); check the address. "+
			"If the CA was rotated, create a new token with `gitopsctl token create`", pin.Short())
}

// requestCertificate sends a request and builds an identity from the response. See Renew for open.
func requestCertificate(c net.Conn, q certRequest, key *Key, cluster string, open func([]byte) ([]byte, error)) (*Identity, certResponse, error) {
	var a certResponse
	if err := writeFrame(c, maxCertRequest, q); err != nil {
		return nil, a, err
	}
	if err := readFrame(c, maxCertResponse, &a); err != nil {
		return nil, a, err
	}
	if a.Refused != nil {
		return nil, a, a.Refused.sanitized()
	}
	roots, err := ParseRoots([]byte(a.Roots))
	if err != nil {
		return nil, a, err
	}
	if roots.cluster != cluster {
		return nil, a, Refuse(CodeOtherCluster, "a server of cluster %s returned roots of cluster %s", cluster,
			roots.cluster)
	}
	if a.Sealed != nil && open != nil {
		if a.Certificate, err = open(a.Sealed); err != nil {
			return nil, a, err
		}
	}
	id, err := NewIdentity(key, a.Certificate, roots)
	return id, a, err
}

// Renew requests a certificate for a new key from a server. The port's current certificate may have expired less than
// RenewGrace ago. The caller must install the returned identity in the port. open decrypts what Registrar.Seal
// encrypted; it is nil if nothing is encrypted for this node.
func Renew(ctx context.Context, p *Port, address, version string, open func([]byte) ([]byte, error)) (*Identity, error) {
	id, err := renew(ctx, p, address, version, open)
	if err != nil {
		return nil, fmt.Errorf("renew the certificate of node %s: %w", p.Identity().peer.Node, err)
	}
	return id, nil
}

func renew(ctx context.Context, p *Port, address, version string, open func([]byte) ([]byte, error)) (*Identity, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	request, err := key.Request()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTime)
	defer cancel()
	c, err := p.Dial(ctx, ProtoRenew, address, "")
	if err != nil {
		return nil, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })()
	// The response sets the trusted roots, so it must not come from a worker.
	if peer, _ := PeerOf(c); peer.Role != RoleServer {
		return nil, Refuse(CodeRole, "node %s at %s is a %s; only servers issue certificates", peer.Node, address,
			peer.Role)
	}
	self := p.Identity().peer
	id, _, err := requestCertificate(c, certRequest{Exchange: protocolVersion, Version: version, Time: p.opts.Now().UTC(), Request: request}, key, self.Cluster, open)
	if err == nil && id.peer.Node != self.Node {
		err = fmt.Errorf("the certificate is for node %s", id.peer.Node)
	}
	return id, err
}

// Renewer keeps the certificate of a port valid.
type Renewer struct {
	Port *Port
	// Ask obtains the next identity. It calls Renew, or signs locally on a server.
	Ask func(ctx context.Context) (*Identity, error)
	// Save writes an identity to disk. It is called before the port uses the identity, and every minute while it fails.
	Save   func(*Identity) error
	Logger *slog.Logger // nil = none
}

const (
	// renewCheckInterval is how often a renewer checks the clock, which may jump, as on a machine without a real-time
	// clock. It is also the retry interval while the certificate is invalid, because all peers reject the node then.
	renewCheckInterval = 2 * time.Second
	// renewRetryDelay is the retry interval while the certificate is due but still valid. It also limits how often
	// failures are logged.
	renewRetryDelay = time.Minute
)

// Run renews until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	log := r.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	var lastAttempt, lastWarning time.Time
	saved := r.Port.Identity().peer.Serial // the serial number of the certificate on disk
	work := periodic.Work{Name: "node-certificate", Interval: renewCheckInterval, Event: r.Port.rootsChanged.Event}
	work.Do(ctx, func(*state.View) {
		if r.Port.hasNewRoots.Swap(false) {
			lastAttempt = time.Time{}
		}
		id, now := r.Port.Identity(), r.Port.opts.Now()
		due := id.RenewAfter(now) == 0
		if (due || id.peer.Serial != saved) && (time.Since(lastAttempt) >= renewRetryDelay || id.peer.checkTime(now, 0) != nil) {
			var err error
			if due {
				err = r.once(ctx)
			} else {
				err = r.Save(id)
			}
			if err == nil {
				saved = r.Port.Identity().peer.Serial
			}
			lastAttempt = time.Now()
			if err != nil && ctx.Err() == nil && time.Since(lastWarning) >= renewRetryDelay {
				log.Warn("failed to renew or save the node certificate; retrying", "ends", id.peer.NotAfter, "error",
					err)
				lastWarning = time.Now()
			}
		}
	})
	return nil
}

func (r *Renewer) once(ctx context.Context) error {
	id, err := r.Ask(ctx)
	if err != nil {
		return err
	}
	return r.Port.installRenewed(id, r.Save)
}
