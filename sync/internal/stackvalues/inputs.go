package stackvalues

// Inputs is what Docker Compose needs besides the committed files, to read a project as its stack was read. A sealed
// value is a placeholder.
type Inputs struct {
	Variables map[string]string // for interpolation
	Profiles  []string
	EnvFiles  map[string][]EnvFile    // by service, in order
	Secrets   map[string]SecretSource // by key; an external secret has none
	Decrypted map[string][]string     // the targets of the mounted SOPS files, by service
	// Stored has the repository paths of the stored files that are not data, by service and target.
	Stored map[[2]string]string
	// NoRestart lists the services without a restart policy.
	NoRestart []string
	// Inline has the content of the configs and secrets that Compose cannot give to a read-only container, by section
	// and key.
	Inline map[string]map[string]string
}

// EnvFile is one env_file of a service.
type EnvFile struct {
	File        string // repository path, or absolute
	Values      map[string]string
	IsRaw       bool
	IsCommitted bool // Git has all its values in clear text
}

// SecretSource is where Compose looks for the value of a secret.
type SecretSource struct {
	File     string // repository path; empty for a file outside the repository
	Variable string
}
