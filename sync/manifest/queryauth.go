package manifest

import "slices"

// QueryAuth names the secrets for a Prometheus server. The leader reads their current values for
// each query.
type QueryAuth struct {
	Token string `json:"token,omitempty"` // Secret.Name of a bearer token
	CA    string `json:"ca,omitempty"`    // Secret.Name of PEM certificates
}

// HasQueryAuth reports whether an analysis or autoscaling metric of the service uses secrets.
func (s *Service) HasQueryAuth() bool {
	var metrics []Metric
	for _, step := range s.Canary {
		metrics = append(metrics, step.Analysis...)
	}
	if s.BlueGreen != nil {
		metrics = append(metrics, s.BlueGreen.Analysis...)
	}
	if slices.ContainsFunc(metrics, func(m Metric) bool { return m.Auth != QueryAuth{} }) {
		return true
	}
	return s.Autoscale != nil &&
		slices.ContainsFunc(s.Autoscale.Metrics, func(m ScaleMetric) bool { return m.Auth != QueryAuth{} })
}
