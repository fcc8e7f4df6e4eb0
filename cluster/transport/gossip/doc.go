// Package gossip tracks cluster membership and detects failed nodes. It is the only user of hashicorp/memberlist. It
// only observes: the leader reads [Gossip.Members] and proposes changes such as "node n3 is gone" to the Raft log.
//
// [Open] validates the configuration. [Gossip.Run] opens the port and joins through the seeds, retrying until it
// succeeds. memberlist gossips the members with their [Meta] and addresses. In addition, every node sends five
// heartbeats a second to every server, and each server runs a failure detector on them (see detector). [Gossip.Changed]
// signals changes of [Gossip.Members]. When the context of Run ends, the node announces that it leaves. [Gossip.Expect]
// adds the members that the Raft log lists, so a restarted server detects nodes that failed while it was down.
//
// # Discovery
//
// A node joins through a seed, and syncs with it again shortly afterward, because others may have joined at the same
// time. After a partition, it contacts lost members at their last addresses until they respond or are removed. It also
// contacts unknown senders.
//
// # Failure detection
//
// memberlist probes one node a second and needs 5 to 25 seconds to detect a failure. Workers receive no heartbeats and
// rely on memberlist, although the Raft log informs them sooner. A server detects a failure within Timing.Gone plus one
// or two beats.
//
// To avoid false positives, a server that misses heartbeats queries three peers, and repeats that every other beat. A
// relayed heartbeat counts from when the peer received it. A peer without a recent heartbeat probes the node and relays
// the response. A link that fails in one or both directions therefore marks no node as gone while a third node reaches
// both ends. Time in which this process was paused does not count as silence.
//
// After an agent crash, a helper process (the [Standby] interface) sends vouchers for a limited time. They keep the
// node suspected instead of gone.
//
// # Security
//
// The keyring encrypts and authenticates packets and streams with AES-256-GCM, so any holder of the key can impersonate
// any node. Replays have no effect: each message carries its sender's incarnation and a sequence number, and only newer
// ones count.
//
// # Terms
//
// An incarnation is one run of a node's process. The node counts its incarnations, and the number only grows. A member
// is here, suspected, gone or left. It is suspected when its direct heartbeats are missing, gone when no queried peer
// has received any either, and left after it has announced its shutdown. A seed is an address at which a node of the
// cluster may respond.
package gossip
