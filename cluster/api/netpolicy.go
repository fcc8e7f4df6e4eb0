package api

// ExplainConnection evaluates network policy for a connection without making it.
var ExplainConnection = newEndpoint[ConnectionQuery, ConnectionVerdict]("GET /v1/network/explain",
	RoleViewer, stackScope, "Explain whether network policy allows a connection")

// ConnectionQuery describes a connection. Each end is STACK/SERVICE, a service name that only one
// stack uses, a task ID or an IPv4 address.
type ConnectionQuery struct {
	From string `json:"from"`
	To   string `json:"to"`
	Port string `json:"port"` // the container port, as 5432 or 53/udp; after a node's address, the published one
}

// ConnectionVerdict is the response of [ExplainConnection].
type ConnectionVerdict struct {
	ConnectionQuery
	Allowed bool              `json:"allowed"`
	Checks  []ConnectionCheck `json:"checks"`
	// Mixed means that only some pairs of tasks may connect. The verdict describes a denied pair.
	Mixed bool `json:"mixed,omitempty"`
}

// ConnectionCheck is one condition that a connection must meet.
type ConnectionCheck struct {
	Name    string `json:"name"` // network, egress or ingress
	Allowed bool   `json:"allowed"`
	// Rule is the Compose key of the matching rule, or of the list in which no rule matches.
	Rule    string `json:"rule,omitempty"`
	Message string `json:"message"`
}
