package state

import "github.com/gitopsd/gitopsd/sync/manifest"

// NetworkSettings are the fields of a [Network] that a node can have for itself.
type NetworkSettings struct {
	Internal bool                  `json:"internal,omitempty"`
	Subnet   string                `json:"subnet,omitempty"`
	Gateway  string                `json:"gateway,omitempty"`
	Macvlan  *manifest.Macvlan     `json:"macvlan,omitempty"`
	Pool     *manifest.AddressPool `json:"pool,omitempty"`
}

// IsSeparateOn reports whether the node's part of the network is connected to no other; see [Network.Separate].
func (n Network) IsSeparateOn(node string) bool {
	_, isSeparate := n.Separate[node]
	return isSeparate
}

// On returns the network with the settings that it has on a node.
func (n Network) On(node string) Network {
	if own, isSeparate := n.Separate[node]; isSeparate {
		n.Internal = own.Internal
		n.Subnet = own.Subnet
		n.Gateway = own.Gateway
		n.Macvlan = own.Macvlan
		n.Pool = own.Pool
	}
	return n
}
