package manifest

import "slices"

// The log drivers that ship a copy of a container's output.
const (
	LogSyslog   = "syslog"
	LogJournald = "journald"
	LogLoki     = "loki"
)

// LogSink is a receiver of a container's output. The local log is always written too.
type LogSink struct {
	Driver string `json:"driver"`
	// Receiver is a URL. It is empty for the node's own syslog or journal.
	Receiver string `json:"receiver,omitempty"`
	// Tag and the values of Labels may contain [LogPlaceholders].
	Tag    string            `json:"tag,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`

	Facility int    `json:"facility,omitzero"` // syslog
	Format   string `json:"format,omitempty"`  // syslog: rfc3164, rfc5424, rfc5424micro, or empty for Docker's default
	Tenant   string `json:"tenant,omitempty"`  // Loki

	CAFile     string `json:"caFile,omitempty"` // absolute path on the node
	SkipVerify bool   `json:"skipVerify,omitzero"`
}

// LogPlaceholders returns the placeholders of Docker's log tags, each followed by its value, as
// arguments for strings.NewReplacer.
func LogPlaceholders(name, id, image string) []string {
	return []string{
		"{{.Name}}", name, "{{.ID}}", id, "{{.FullID}}", id, "{{.ImageName}}", image, "{{.DaemonName}}", "gitopsd",
	}
}

// ShipsLogs reports whether a container of the service has a [LogSink].
func (s *Service) ShipsLogs() bool {
	return slices.ContainsFunc(s.Containers, func(c Container) bool { return c.Logging.Sink != nil })
}

// WithoutLogSinks returns the service as versions without log shipping rendered it: they ignored
// such a driver with all its options, and used the given defaults.
func (s *Service) WithoutLogSinks(defaults Logging) Service {
	out := *s
	out.Containers = slices.Clone(s.Containers)
	for i := range out.Containers {
		if out.Containers[i].Logging.Sink != nil {
			out.Containers[i].Logging = defaults
		}
	}
	return out
}
