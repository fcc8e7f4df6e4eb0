package manifest

// Chart describes one Helm release of a stack.
type Chart struct {
	Release string `json:"release"` // NAMESPACE/NAME
	Name    string `json:"name"`
	Version string `json:"version"`
	// Install is set if the release was rendered as an install, to a hash of the stack's services.
	Install string `json:"install,omitempty"`
}
