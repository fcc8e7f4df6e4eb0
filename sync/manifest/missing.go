package manifest

// MissingInput is something that an enabled service would start without, although its files name it.
type MissingInput struct {
	Kind InputKind `json:"kind"`
	Name string    `json:"name"`
}

// InputKind says what a [MissingInput] is, and so what its name means.
type InputKind string

// The kinds of inputs.
const (
	InputVariable  InputKind = "variable"  // it has no value and no default
	InputFile      InputKind = "file"      // the source of a data mount that is named like a file
	InputDirectory InputKind = "directory" // the source of a read-only data mount that no service writes
	InputBuildEnv  InputKind = "build-env" // the repository path of a stored env file that a build would copy
	InputPlugin    InputKind = "plugin"    // the driver of a mounted volume, which volumePlugins does not list
	InputIgnored   InputKind = "ignored"   // a file in a mounted directory that a .gitignore names, from the stack's directory
	InputSOPSKey   InputKind = "sops-key"  // a SOPS file in a mounted directory that the cluster cannot decrypt
	// InputPlaintext is the digest of a SOPS file that stays encrypted, because it was deployed so. It holds nothing.
	InputPlaintext InputKind = "plaintext"
)
