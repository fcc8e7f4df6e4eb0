package discovery

// Request is one GET request to a task.
type Request struct {
	Task string `json:"task"`
	// Host is localhost if it is empty. The node replaces {$NAME} with that variable of the task.
	Host string `json:"host,omitempty"`
	Path string `json:"path"`
	// At least one of the task's ports is set. With both, TLS is tried first.
	Port    uint16 `json:"port,omitempty"`
	TLSPort uint16 `json:"tlsPort,omitempty"`
	H2C     bool   `json:"h2c,omitempty"`
	// Scheme is the one that clients use, if a route or a proxy forwards their requests.
	Scheme string `json:"scheme,omitempty"`
	// StopsAtRedirect is set if a redirect is the expected answer, or names paths that a proxy rewrites.
	StopsAtRedirect bool   `json:"stopsAtRedirect,omitempty"`
	Text            string `json:"text,omitempty"`
}
