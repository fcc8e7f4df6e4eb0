// Package gossip tells who is here, who is suspected and who is gone, and is the only user of hashicorp/memberlist. It observes and never decides: the
// leader proposes "node n3 is gone" to the log by itself, from what [Gossip.Members] tells.
//
// The flow: [Open] checks the configuration. [Gossip.Run] opens the port, joins the cluster through the seeds and keeps at it until it is in. memberlist
// spreads who belongs to the cluster, with each node's [Meta] and address. Beside it every node sends a heartbeat to every server, five a second; each
// server judges every node by them (see detector). [Gossip.Changed] wakes those who wait for [Gossip.Members] to change. When Run's context ends, the
// node tells all others that it leaves. [Gossip.Expect] names who should be there, as the log has it, so that a server that has just started misses
// who died while it was away.
//
// Who finds whom: a node joins through a seed, and asks it again a little later, as others may have joined at the same moment. One that lost others, as in a
// partition, looks for them at their addresses until they answer or are forgotten. Who speaks and is not known is visited.
//
// Why two detectors: memberlist suspects by probing one node a second, so that its word takes 5 to 25 seconds. It is what a worker goes by, which gets no
// heartbeats; the log tells it sooner. A server knows within Timing.Gone and a beat or two.
//
// What holds a false alarm off: a server that misses heartbeats asks three others whether they heard the node, and again every other beat; a heartbeat
// that one of them heard counts from the time when it was heard there. One that has not heard it lately probes it and passes the answer on. So a link that is
// cut, in one direction or both, alarms nobody while another node hears both ends. Time in which this process itself did not run counts against nobody.
//
// After an agent crash, a [Standby] sends vouchers for a limited time, which keep the node suspected instead of gone.
//
// Trust: packets and streams are encrypted and authenticated by the key ring (AES-256-GCM), so whoever has the key can speak for any node. What was
// recorded and is sent again changes nothing: each message carries its sender's incarnation and a sequence number, and only newer ones count.
//
// Words: an incarnation is one run of a node's process; it is counted by the node and only grows. Here, suspected, gone and left are the states of a member:
// suspected is one whose own heartbeats are missing here; gone is one of whom, on top, nobody who was asked heard; left is one that said goodbye. A seed is
// an address at which some node of the cluster may answer.
package gossip
