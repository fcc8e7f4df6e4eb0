package cluster

// ListenFault returns why the cluster port or the gossip port is closed although the node needs it, or nil.
func (n *Node) ListenFault() error { return n.member.ListenFault() }
