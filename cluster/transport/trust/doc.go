// Package trust implements the cluster's PKI and the single mutual TLS port on which nodes connect to each other.
//
// # Joining
//
// The first node creates an [Authority], the cluster's certificate authority (CA). The Raft log stores the CA key
// encrypted for the servers, and the [Roots] in plain text. Every server can therefore sign without a leader or quorum,
// so a cluster that was off for a week can renew its own certificates.
//
// An operator creates a join [Token], and the Raft log stores its [Record]. On the new machine, [Join] dials any
// server. The server presents its certificate and roots. The token pins one root by [Fingerprint], so there is no trust
// on first use. Only after that check does the machine send the token's secret, a certificate signing request for its
// [Key], and its node attributes. The server's [Registrar] has its [Backend] consume the token and choose the node's ID
// and role, then returns a signed certificate. The machine builds its [Identity] from it. The private key never leaves
// the machine.
//
// # Connections
//
// A [Port] listens with that identity. A client selects a [Route] through ALPN. Unless a route is anonymous, it accepts
// only this cluster's node certificates, with the roles that it lists. After the handshake, the listener sends one
// frame that accepts the connection or explains the rejection, because a TLS alert carries only a number. The dialer
// waits for this frame.
//
// # Renewal and revocation
//
// A [Renewer] requests a certificate for a new key after two thirds of the old one's validity period. The renewal route
// also accepts recently expired certificates, and the Raft log decides whether the node is still a member. Renewal
// leaves connections open, but a connection is closed when the certificate that opened it expires.
//
// [Port.Revoke] rejects and disconnects a removed node at once, without waiting for expiry. The short validity period
// bounds the use of a stolen certificate on nodes that have not received the revocation, as across a partition.
//
// # CA rotation
//
// [Authority.Rotate] creates a new signing root and cross-signs its key with the old root. Nodes include the
// cross-signed certificate in their chains, so a node or token that knows only the old root trusts certificates from
// the new one. Both roots are trusted until [Roots.Retire] finds that no node needs the old one.
//
// # Terms
//
// A root is a self-signed certificate that the cluster trusts; the newest one signs. A peer is the node at the other
// end of a connection, as identified by its certificate. A refusal is a rejection with a [Code] for programs and a
// message for users. A frame is a four-byte big-endian length and a JSON value.
//
// A node certificate has one URI SAN, gitopsd://CLUSTER/ROLE/NODE. It has no host names, because nodes are identified
// by ID and their addresses change.
package trust
