package compose

import _ "embed"

// SettingsSchema is the JSON schema of gitops.yaml, for editors.
//
//go:embed gitops.schema.json
var SettingsSchema string
