// Package network manages the networking of one node: bridges, the tasks' network namespaces and addresses, published
// ports, the overlay to other nodes, and accept rules in the host's other firewalls.
//
// # Terms
//
// A network is a bridge on this node with a subnet and a gateway address. It has another subnet, called a part, on each
// other node where it has tasks. A peer is another node, and the overlay carries packets to it. An endpoint is a task's
// network namespace, with one veth pair per network. It is bind-mounted (pinned) below RunDir, so it exists before and
// after the task's processes. A published port is a host port that is load-balanced over the backends, which are the
// healthy tasks of a service.
//
// # Lifecycle
//
// [New] creates a [Manager]. [Manager.Prepare] enables IP forwarding, adopts what an earlier run left, and corrects
// drift. It runs again at each full pass, because other programs rewrite firewalls. [Manager.EnsureNetwork] and
// [Manager.Attach] create networks and endpoints, and [Manager.Detach] and [Manager.RemoveNetwork] remove them.
// [Manager.SetPeers], [Manager.SetPublished] and [Manager.SetNames] declare what must be reachable. [Manager.List]
// reads the current state from the kernel: each link records its owner in its alias, so a restarted agent needs no
// state file to adopt it. [Manager.Teardown] restores the machine's original state.
//
// All state is in the kernel, or in files that the keeper serves (packages names and tunnel). DNS, published ports and
// the overlay therefore keep working while the agent is down.
//
// # Routing and isolation
//
// Traffic between nodes is routed, not bridged. Each node has a route to every other node's address block, and source
// addresses are preserved. Both ends apply the same rule: a packet passes between a bridge and another node only if
// both its addresses belong to the bridge's network. A network with a user-defined subnet has that subnet on all nodes.
// Its remote tasks get host routes, and the bridge answers for them by proxy ARP.
//
// All other traffic between bridges and the overlay is dropped. Networks are isolated across nodes as they are on one
// node, a host cannot reach the tasks of other nodes, and overlay traffic is not forwarded to the outside. A peer
// cannot spoof another peer's addresses, except with the overlay [Routes], which trusts the whole network segment.
//
// [PickBlock] chooses a node's address block. Package reconcile allocates the subnets and task addresses in it. The
// caller records the choices.
//
// # Firewall
//
// The rules live in a dedicated nftables table. rules.go describes its chains and sets as data. table.go compares that
// with the kernel's table and sends the difference in one transaction. A drop in another table's base chain overrides
// an accept in this one, so such chains get accept rules for the bridges (neighbours.go), after the administrator's
// rules (forwarding.go).
//
// [Manager.SetBalancing] adds virtual IPs (vip.go) and the routing mesh (mesh.go). The mesh is the one exception to the
// isolation above: a node may reach the published ports of tasks on other nodes. [Manager.ProbePeers] checks that the
// overlay works and follows the path MTU (probe.go). [Manager.SetPolicy] filters connections (policy.go) and source
// addresses (guard.go), and keeps the tasks of different machines apart (machines.go). A [HostClient] makes the host a
// member of a network (vip_host.go).
//
// [Manager.SetWait] makes new connections wait in the namespace of a task that cannot answer yet (waiting.go).
//
// [Manager.SetIPv6] gives tasks IPv6 addresses (ipv6.go). The keeper's proxy serves published ports on the host's IPv6
// addresses, and leaves those that the node only forwards unbound (forwarded.go). A local task that listens on IPv6 sees the
// address of its client (ipv6_clients.go).
package network
