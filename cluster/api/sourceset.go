package api

// SetSource changes some settings of the source that Operation.Source names, and keeps the others.
var SetSource = newAction("source.set", RoleAdmin, clusterScope, func(op Operation, change SourceChange) error {
	if op.Source == "" || len(change.Settings) == 0 {
		return Invalidf("name a source and at least one setting, such as --token-file or --branch")
	}
	return nil
}, RunsWhilePaused)

// SourceChange is the payload of [SetSource].
type SourceChange struct {
	// Settings names what changes by the flags of `gitopsctl source set`, such as branch or token-file.
	Settings []string `json:"settings"`
	// Values has their new values. An empty one removes its setting.
	Values SourceSpec `json:"values"`
}
