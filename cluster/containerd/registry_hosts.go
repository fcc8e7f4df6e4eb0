package containerd

import "time"

// RegistryOptions configures how registries are reached. The zero value uses no mirror and only the
// system's certificate authorities.
type RegistryOptions struct {
	// CertDirs are searched in order for a subdirectory named after the registry. It holds containerd's
	// hosts.toml, or Docker's *.crt, *.cert and *.key files. The directories are read at each use.
	CertDirs []string
	// Mirrors are tried in order before the registry itself. Each is REGISTRY=URL, or a URL for Docker Hub.
	Mirrors []string
	// StallTimeout ends a request that receives no data for this long. The default is one minute.
	StallTimeout time.Duration
}

// transfers is the state that all image downloads of a runtime share.
type transfers struct{}
