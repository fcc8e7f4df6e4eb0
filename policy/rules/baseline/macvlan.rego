# METADATA
# title: No macvlan networks
# description: >-
#   A task on a macvlan network sends frames directly on the host's LAN. It bypasses the host's firewall and network
#   policy, and can take the address of any machine there.
# custom:
#   way_out: >-
#     Use a bridge network and publish ports, or add the exemption that `gitopsctl explain baseline/macvlan` prints.
package baseline.macvlan

deny contains {
	"service": service.name,
	"path": sprintf("%s.networks[%s]", [service.name, network.name]),
	"message": sprintf("%s joins the LAN on %s through macvlan.", [service.name, network.macvlan.parent]),
} if {
	some network in input.stack.networks
	network.macvlan
	some service in input.stack.services
	some attachment in service.networks
	attachment.network == network.name
}
