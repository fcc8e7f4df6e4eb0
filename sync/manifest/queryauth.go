package manifest

// QueryAuth names the secrets for a Prometheus server. The leader reads their current values for
// each query.
type QueryAuth struct {
	Token string `json:"token,omitempty"` // Secret.Name of a bearer token
	CA    string `json:"ca,omitempty"`    // Secret.Name of PEM certificates
}
