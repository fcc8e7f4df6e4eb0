package manifest

// MaxSecret is the size limit of a secret's value, in bytes. Sealed to 100 nodes, it still fits in one entry of the
// Raft log. Swarm allows 500 KiB.
const MaxSecret = 64 << 10

// Secret is a secret that services of the stack mount. It never holds the value.
type Secret struct {
	Name     string `json:"name"` // real name: stack/key, or the external one
	Key      string `json:"key"`
	External bool   `json:"external,omitzero"`
	// Ref is a keyed hash of the value, set when the revision is accepted. A new value has a new Ref, which replaces
	// the tasks that use it.
	Ref string `json:"ref,omitempty"`
}

// SecretUse mounts a secret into a container, on a tmpfs.
type SecretUse struct {
	Secret string `json:"secret"` // Secret.Name
	Ref    string `json:"ref,omitempty"`
	Target string `json:"target"` // absolute path
	UID    string `json:"uid,omitempty"`
	GID    string `json:"gid,omitempty"`
	Mode   uint32 `json:"mode,omitzero"` // permission bits; 0 = 0444
	// CopyInto is the target of a mount that a program can write to. The node then puts the value into that mount's data
	// as the file Target, instead of mounting it.
	CopyInto string `json:"copyInto,omitempty" since:"16"`
}
