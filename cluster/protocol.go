package cluster

import "github.com/gitopsd/gitopsd/cluster/member/membership"

// ProtoNode is the protocol of the API between nodes, on the cluster port.
const ProtoNode = membership.ProtoNode
