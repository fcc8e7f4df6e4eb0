// Package network is the network of one node: bridges, the tasks' network namespaces and addresses, published ports, the way to the tasks on
// other nodes, and what a neighbour's firewall must let through.
//
// The words: a network is a bridge on this node with a subnet and a gateway address, and has a part, another subnet, on each other node that it has tasks on; a
// peer is another node, the overlay how packets get there; an endpoint is a task's network namespace, pinned
// below RunDir so that it lives before and after the task's processes, with one veth pair for each network the task is on; a published
// port is a port of the host that is spread over the healthy tasks of a service, the backends.
//
// The flow: [New] makes a [Manager]; [Manager.Prepare] turns on forwarding, reads what an earlier run left and sets it right, and is
// called again at each full pass because other programs rewrite firewalls. [Manager.EnsureNetwork] and [Manager.Attach] make things,
// [Manager.SetPeers], [Manager.SetPublished] and [Manager.SetNames] say what is to be reachable, [Manager.Detach] and [Manager.RemoveNetwork] take away, and
// [Manager.List] tells what is there, read from the kernel: links carry their owner in their alias, so a restarted agent adopts
// them all without a file of its own. [Manager.Teardown] leaves the machine as it was before.
//
// Everything is in the kernel or in files that the keeper serves (packages names and tunnel), so names, ports and the way to other nodes go on while the agent is down.
//
// Nodes are routed, not bridged: each has a route to the block of each other one, and keeps the addresses of who sends. What is allowed is one rule on both ends:
// a packet passes between a bridge and another node when its addresses are of two parts of the bridge's network, and for no other reason. A network whose subnet somebody
// chose has it on all nodes: there each task is a part of its own, and the bridge answers for those that are elsewhere. All else between
// bridges and the overlay is dropped: networks are apart across nodes as they are on one, nodes reach no tasks of others, and nobody is sent on to the outside. A peer
// can't speak for another one, but for the overlay [Routes], where whoever is on the segment is trusted.
//
// A node's block of addresses is chosen by [PickBlock], the subnets in it and the addresses of tasks by package reconcile; the caller records the choice.
//
// All rules live in one nftables table of our own. It is described as data, chains and sets with their contents (rules.go), compared
// with what the table holds, and only the difference is sent, in one transaction (table.go). Two kinds of rules must lie elsewhere: a base chain
// of another table that drops has the last word, so accept rules for our bridges are put into such chains
// (neighbours.go), after the administrator's rules (forwarding.go).
//
// [Manager.SetBalancing] adds virtual IPs (vip.go) and the routing mesh (mesh.go). The mesh is the one
// exception to the isolation above: a node may reach the published ports of tasks on other nodes.
// [Manager.ProbePeers] checks that the overlay works and follows the path MTU (probe.go).
// [Manager.SetPolicy] filters connections (policy.go) and source addresses (guard.go).
//
// [Manager.SetIPv6] gives tasks IPv6 addresses (ipv6.go). Published ports on the host's IPv6 addresses are served by the keeper's proxy.
package network
