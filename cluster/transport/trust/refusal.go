package trust

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"
	"unicode"
)

// Code is what a program may branch on in a refusal.
type Code string

// The codes of refusals.
const (
	CodeNoCertificate Code = "no-certificate" // the route is for nodes of the cluster
	CodeNotNode       Code = "not-a-node"     // the certificate names no node
	CodeOtherCluster  Code = "other-cluster"  // it belongs to another cluster or an untrusted root
	CodeExpired       Code = "expired"        // it has expired by the verifier's clock
	CodeNotYetValid   Code = "not-yet-valid"  // it is not yet valid by the verifier's clock
	CodeRevoked       Code = "revoked"        // the node was removed from the cluster
	CodeRole          Code = "role"           // the node's role may not use the route
	CodeOtherNode     Code = "other-node"     // another node answers at the address
	CodeNotAccepted   Code = "not-accepted"   // the peer rejects this node; its log has the reason
	CodeNoRoute       Code = "no-route"       // nothing serves the route there
	CodeBusy          Code = "busy"           // try again later

	CodeClock        Code = "clock"         // the two clocks differ by more than MaxSkew
	CodeVersion      Code = "version"       // the join protocols or log formats are incompatible
	CodeRequest      Code = "request"       // the request is malformed
	CodeTokenUnknown Code = "token-unknown" // no token of the cluster, or one that was removed
	CodeTokenUsed    Code = "token-used"
	CodeTokenExpired Code = "token-expired"
	CodeNameTaken    Code = "name-taken" // another node has the name
	CodeUnavailable  Code = "unavailable"
)

// Refusal is a rejection by either side. Its message ends with the remediation and contains no secret.
type Refusal struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
}

func (r *Refusal) Error() string { return r.Message }

// Refuse creates a Refusal.
func Refuse(code Code, format string, args ...any) *Refusal {
	return &Refusal{code, fmt.Sprintf(format, args...)}
}

// CodeOf is the code of the refusal that an error wraps, or "".
func CodeOf(err error) Code {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r.Code
	}
	return ""
}

// sanitized returns a peer's refusal without unprintable characters, because the peer is untrusted.
func (r *Refusal) sanitized() *Refusal {
	clean := func(c rune) rune {
		if unicode.IsPrint(c) {
			return c
		}
		return ' '
	}
	return &Refusal{Code(strings.Map(clean, string(r.Code))), strings.Map(clean, r.Message)}
}

// checkSkew rejects a machine whose clock differs from the cluster's by more than MaxSkew.
func checkSkew(machine, cluster time.Time) error {
	off := machine.Sub(cluster).Round(time.Second)
	if off.Abs() <= MaxSkew {
		return nil
	}
	direction := "ahead of"
	if off < 0 {
		direction = "behind"
	}
	return Refuse(CodeClock, "the joining node's clock is %s %s the cluster's (node %s, cluster %s, limit %s); "+
		"set it, for example with `timedatectl set-ntp true`, and try again", off.Abs(), direction, stamp(machine),
		stamp(cluster), MaxSkew)
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

const notServed = "the peer does not support the requested protocol; " +
	"check that it is a gitopsd server of a compatible version"

// alerts maps the TLS alerts (RFC 8446, section 6.2) that can end a handshake to messages for the receiving side.
var alerts = map[tls.AlertError]*Refusal{
	40: {CodeVersion, "TLS negotiation failed; check that the peer is a gitopsd of a compatible version"},
	42: {CodeNotAccepted, "the client rejected this node's certificate: it expects another node at this address, " +
		"belongs to another cluster or " +
		"has a wrong clock; check its log"},
	45: {
		CodeExpired,
		"the peer reports that this node's certificate has expired; check both clocks and certificate renewal",
	},
	48:  {CodeOtherCluster, "the peer does not trust this node's CA: it belongs to another cluster"},
	70:  {CodeVersion, "the peer does not support TLS 1.3, so it is not a gitopsd; check the address"},
	80:  {CodeNoRoute, notServed},
	116: {CodeNoCertificate, "the peer requires a cluster certificate, but this machine has not joined"},
	120: {CodeNoRoute, notServed},
}

// explain wraps a connection error in the matching Refusal, if there is one.
func explain(err error) error {
	var refusal *Refusal
	remote, isRemote := errors.AsType[*net.OpError](err)
	_, isRecord := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case CodeOf(err) != "":
		return err
	case isRemote && remote.Op == "remote error":
		// crypto/tls uses an unexported type for the inner error, with the same text as tls.AlertError.
		for alert, r := range alerts {
			if remote.Err.Error() == alert.Error() {
				refusal = r
			}
		}
	case isRecord:
		refusal = Refuse(CodeVersion, "the peer's data is not TLS; check that the address is a gitopsd cluster port")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		refusal = Refuse(CodeBusy, "the peer closed the connection before the handshake; "+
			"it is stopping or has too many connections (check its log)")
	}
	if refusal == nil {
		return err
	}
	return fmt.Errorf("%w (%w)", refusal, err)
}
