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
)

// exchange is the version of the words that Registrar, Join and Renew speak.
const exchange = 1

const (
	// MaxFacts is the most that a machine may say of itself when it joins, in bytes.
	MaxFacts = 16 << 10
	maxAsk   = 32 << 10
	// maxAnswer has room for what a Backend says to a machine that was admitted.
	maxAnswer = 256 << 10
)

// hello is the first word of the server on ProtoJoin. By its time a machine finds out that its clock is wrong before it judges any certificate by it.
type hello struct {
	Exchange int       `json:"exchange"`
	Version  string    `json:"version"`
	Time     time.Time `json:"time"`
}

// ask is what a machine, or a node that renews, sends.
type ask struct {
	Exchange int       `json:"exchange"`
	Version  string    `json:"version,omitempty"`
	Time     time.Time `json:"time"`
	Request  []byte    `json:"request"` // for a certificate

	// To join only.
	Token string          `json:"token,omitempty"`
	Name  string          `json:"name,omitempty"`
	Facts json.RawMessage `json:"facts,omitempty"`
}

// answer is the last word of the server.
type answer struct {
	Refused     *Refusal        `json:"refused,omitempty"`
	Certificate []byte          `json:"certificate,omitempty"`
	Sealed      []byte          `json:"sealed,omitempty"` // the certificate, where Registrar.Seal hides it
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

// readFrame takes unknown fields: the other side may be newer.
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

// Candidate is a machine that wants to join. All but Key, Node and Address is what it says of itself.
type Candidate struct {
	Token   Token
	Key     Fingerprint // that it proved to hold
	Node    string      // the id that its key gives: NodeID(Key)
	Name    string      // what people will call it
	Version string      // of its gitopsd
	Address string      // that it called from
	Facts   json.RawMessage
}

// Admission is the word of the cluster on a candidate.
type Admission struct {
	Node    string
	Role    Role
	Welcome json.RawMessage // what the node needs to begin, as gossip keys and addresses; at most 128 KiB
}

// Backend is what the cluster's log knows and decides. Its methods may be called at the same time, and end with their context. A Refusal that an error wraps
// is told to the other side in its words; other errors are logged, and told as CodeUnavailable.
type Backend interface {
	// Authority is the present one, from this server's replica.
	Authority() (*Authority, error)
	// Admit checks the token first, with Record.Check, so that nothing is told to strangers; then the name, the version and the facts. It logs the node and
	// the used record in one entry, which fails when the record was changed meanwhile. For a token that the same key has used, it gives the same Admission
	// again, but a refusal with CodeRevoked when that node was removed since. Otherwise a Candidate.Node that the log has already is refused.
	Admit(ctx context.Context, c Candidate) (Admission, error)
	// Member is the role of a node that wants to renew, or a refusal with CodeRevoked when it is not of the cluster any more. It needs no quorum.
	Member(ctx context.Context, p Peer) (Role, error)
}

// Registrar serves JoinRoutes on a server.
type Registrar struct {
	Port    *Port
	Backend Backend
	// Seal hides a renewed certificate from all but the node that it is for: who shows the certificate p may have stolen it, or made it with a stolen key of the
	// authority. nil, and nothing that it gives = the certificate is told as it is, to a node that could not open it.
	Seal    func(p Peer, certificate []byte) ([]byte, error)
	Version string           // of this gitopsd
	Now     func() time.Time // wall clock; nil = time.Now
	Logger  *slog.Logger     // nil = none
}

// How many machines a registrar talks to at once on each route, how many of them from one address, and how long with each.
const (
	serving        = 256
	servingAddress = 32
	exchangeTime   = 20 * time.Second
)

// Run serves until ctx ends or the port does, and returns when all it started has ended. The routes are closed then.
func (r *Registrar) Run(ctx context.Context) error {
	reg := *r
	if reg.Now == nil {
		reg.Now = time.Now
	}
	if reg.Logger == nil {
		reg.Logger = slog.New(slog.DiscardHandler)
	}
	var work sync.WaitGroup
	for proto, talk := range map[string]func(context.Context, net.Conn) error{ProtoJoin: reg.join, ProtoRenew: reg.renew} {
		work.Go(func() { reg.serve(ctx, proto, talk) })
	}
	work.Wait()
	return nil
}

func (r *Registrar) serve(ctx context.Context, proto string, talk func(context.Context, net.Conn) error) {
	var work sync.WaitGroup
	defer work.Wait()
	l := r.Port.Listener(proto)
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	log := &refusals{log: r.Logger}
	room := NewCrowd(serving, servingAddress)
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		if err := room.Enter(c); err != nil {
			_ = c.Close()
			log.say(c.RemoteAddr().String(), proto, err)
			continue
		}
		work.Go(func() {
			defer room.Leave(c)
			defer c.Close()
			ctx, cancel := context.WithTimeout(ctx, exchangeTime)
			defer cancel()
			defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })()
			if err := talk(ctx, c); err != nil {
				log.say(c.RemoteAddr().String(), proto, err)
			}
		})
	}
}

// join is the server's side of Join.
func (r *Registrar) join(ctx context.Context, c net.Conn) error {
	if err := writeFrame(c, maxGreeting, hello{exchange, r.Version, r.Now().UTC()}); err != nil {
		return err
	}
	return r.answer(c, nil, func(q ask, key Fingerprint) (Admission, error) {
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
	return r.answer(c, seal, func(ask, Fingerprint) (Admission, error) {
		role, err := r.Backend.Member(ctx, peer)
		return Admission{Node: peer.Node, Role: role}, err
	})
}

// answer reads what the other side asks for, lets the backend judge it, signs, and seals that where it can. The error is for the log.
func (r *Registrar) answer(c net.Conn, seal func([]byte) ([]byte, error), judge func(ask, Fingerprint) (Admission, error)) error {
	a, err := r.decide(c, judge)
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
		a = answer{Refused: refused}
	}
	return errors.Join(err, writeFrame(c, maxAnswer, a))
}

func (r *Registrar) decide(c net.Conn, judge func(ask, Fingerprint) (Admission, error)) (answer, error) {
	var q ask
	if err := readFrame(c, maxAsk, &q); err != nil {
		return answer{}, err
	}
	if q.Exchange != exchange {
		return answer{}, wrongExchange(q.Exchange, q.Version, r.Version)
	}
	now := r.Now()
	if err := clocks(q.Time, now); err != nil {
		return answer{}, err
	}
	key, err := RequestKey(q.Request)
	if err != nil {
		return answer{}, err
	}
	admission, err := judge(q, key)
	if err != nil {
		return answer{}, err
	}
	authority, err := r.Backend.Authority()
	if err != nil {
		return answer{}, err
	}
	cert, err := authority.Issue(q.Request, admission.Node, admission.Role, now)
	return answer{Certificate: cert, Roots: string(authority.Roots().PEM()), Welcome: admission.Welcome}, err
}

func wrongExchange(n int, theirs, ours string) error {
	return Refuse(CodeVersion, "the joining node runs gitopsd %.40q (join protocol %d), "+
		"but the cluster runs %.40q (join protocol %d); install the same version on both",
		theirs, n, ours, exchange)
}

// Joining is what a machine needs to join a cluster.
type Joining struct {
	Address string // of the port of any server
	Token   Token
	Key     *Key   // kept on disk before: when the answer is lost, the same key may present the token again
	Name    string // what people will call the node
	Version string // of this gitopsd
	Facts   json.RawMessage
	Now     func() time.Time                                                     // wall clock; nil = time.Now
	Dial    func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP
}

// Join makes the machine a node of the cluster that the token is of, and returns its identity, which is not saved yet, and the Backend's welcome. The error
// wraps a Refusal of either side, where there is one. Nothing secret is sent before the server has proved that it is of that cluster.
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
		InsecureSkipVerify: true, // that looks for host names; VerifyConnection looks for a server of the token's cluster
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			server, err = pinned(state.PeerCertificates, j.Token.Root)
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
	// A wrong clock explains why a certificate is not in force, so it comes first.
	if err := clocks(j.Now(), h.Time); err != nil {
		return nil, nil, err
	}
	if err := server.checkTime(j.Now(), 0); err != nil {
		return nil, nil, err
	}
	if h.Exchange != exchange {
		return nil, nil, wrongExchange(exchange, j.Version, h.Version)
	}
	q := ask{Exchange: exchange, Version: j.Version, Time: j.Now().UTC(), Request: request, Token: j.Token.Word(), Name: j.Name, Facts: j.Facts}
	id, a, err := obtain(c, q, j.Key, server.Cluster, nil)
	return id, a.Welcome, err
}

// pinned checks that a chain belongs to a server of the cluster one of whose roots has the fingerprint. The root comes with the chain: only its hash is known.
// Whether the certificate is in force is not said.
func pinned(chain []*x509.Certificate, pin Fingerprint) (Peer, error) {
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

// obtain asks for a certificate and makes an identity of the answer. open is as in Renew.
func obtain(c net.Conn, q ask, key *Key, cluster string, open func([]byte) ([]byte, error)) (*Identity, answer, error) {
	var a answer
	if err := writeFrame(c, maxAsk, q); err != nil {
		return nil, a, err
	}
	if err := readFrame(c, maxAnswer, &a); err != nil {
		return nil, a, err
	}
	if a.Refused != nil {
		return nil, a, a.Refused.heard()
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

// Renew gets a new certificate, for a new key, from a server over the port, whose present identity may have ended less than RenewGrace ago. It gives the new
// identity back; the caller makes the port use it. open opens what Registrar.Seal hid; nil = nothing is sealed to this node.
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
	// A worker has no business to say which roots are to be trusted.
	if peer, _ := PeerOf(c); peer.Role != RoleServer {
		return nil, Refuse(CodeRole, "node %s at %s is a %s; only servers issue certificates", peer.Node, address,
			peer.Role)
	}
	self := p.Identity().peer
	id, _, err := obtain(c, ask{Exchange: exchange, Version: version, Time: p.opts.Now().UTC(), Request: request}, key, self.Cluster, open)
	if err == nil && id.peer.Node != self.Node {
		err = fmt.Errorf("the certificate is for node %s", id.peer.Node)
	}
	return id, err
}

// Renewer keeps the identity of a port in force.
type Renewer struct {
	Port *Port
	// Ask gets the next identity: Renew at some server, or on a server its own signature.
	Ask func(ctx context.Context) (*Identity, error)
	// Save keeps it on disk. It is called before the port uses it, and again each minute while it fails.
	Save   func(*Identity) error
	Logger *slog.Logger // nil = none
}

const (
	// lookEvery is how often a renewer looks at the clock, which may jump, as on a machine that has none while it is off. Nobody talks to a node whose certificate is not in
	// force: so then it asks as often.
	lookEvery = 2 * time.Second
	// askAgain is the pause before it asks again for a certificate that is only due, and tells again that it got none.
	askAgain = time.Minute
)

// Run renews until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	log := r.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	var asked, told time.Time
	kept := r.Port.Identity().peer.Serial // of the certificate that is on disk
	for {
		id, now := r.Port.Identity(), r.Port.opts.Now()
		due := id.RenewAfter(now) == 0
		if (due || id.peer.Serial != kept) && (time.Since(asked) >= askAgain || id.peer.checkTime(now, 0) != nil) {
			var err error
			if due {
				err = r.once(ctx)
			} else {
				err = r.Save(id)
			}
			if err == nil {
				kept = r.Port.Identity().peer.Serial
			}
			asked = time.Now()
			if err != nil && ctx.Err() == nil && time.Since(told) >= askAgain {
				log.Warn("failed to renew or save the node certificate; retrying", "ends", id.peer.NotAfter, "error",
					err)
				told = time.Now()
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
		case <-r.Port.rooted:
			asked = time.Time{}
		}
	}
}

func (r *Renewer) once(ctx context.Context) error {
	id, err := r.Ask(ctx)
	if err != nil {
		return err
	}
	return r.Port.renewed(id, r.Save)
}
