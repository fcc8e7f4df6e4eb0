package api

import (
	"encoding/base64"
	"path"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Stored variables and SOPS keys. The scope is in the payload, because values are best set before
// their source or stack exists. An empty source means that of the stack, or else the only one.
var (
	// SetVariables adds variables to a scope, or replaces them, atomically.
	SetVariables = newAction("var.set", RoleAdmin, clusterScope, validateVariables)
	// RemoveVariables removes variables from a scope.
	RemoveVariables = newAction("var.remove", RoleAdmin, clusterScope, validateVariableRemoval)
	// RevertVariables gives the named variables the values that they had before they were last set.
	RevertVariables = newAction("var.revert", RoleAdmin, clusterScope, validateVariableRevert)
	// ListValues lists stored variables and SOPS recipients. It returns no sealed value.
	ListValues = newEndpoint[ValuesQuery, ValuesInfo]("GET /v1/values", RoleViewer, stackScope,
		"List stored variables and SOPS recipients")
	// CompareVariables reports, for each variable that is stored in a scope, whether the request has the same value.
	CompareVariables = newEndpoint[manifest.VariableSet, map[string]bool]("POST /v1/values/compare", RoleAdmin, clusterScope,
		"Compare variables with the stored ones")

	// CreateSOPSKey generates an age key unless the cluster has one.
	CreateSOPSKey = newAction[struct{}]("sops.create", RoleAdmin, clusterScope, nil, takesSource)
	// ImportSOPSKeys adds the keys of an age identity file.
	ImportSOPSKeys = newAction[SOPSKeys]("sops.import", RoleAdmin, clusterScope, nil, takesSource)
	// RemoveSOPSKey deletes the key of a recipient.
	RemoveSOPSKey = newAction[SOPSRecipient]("sops.remove", RoleAdmin, clusterScope, nil, takesSource)
)

// VariableRemoval selects the variables to remove.
type VariableRemoval struct {
	manifest.VariableScope
	Names []string `json:"names,omitempty"`
	All   bool     `json:"all,omitzero"`
}

// ValuesQuery selects one source, or all if it is empty.
type ValuesQuery struct {
	Source string `json:"source"`
}

// ValuesInfo is what a client needs to render a source as the daemon does.
type ValuesInfo struct {
	// FromStores lists the keys that were read from secret stores, without values.
	FromStores []manifest.VariableSet `json:"fromStores,omitempty"`

	Sets       []manifest.VariableSet   `json:"sets"`
	Recipients []string                 `json:"recipients"`
	Deployed   []manifest.DeployedStack `json:"deployed,omitempty"` // only for one source
	Cluster    string                   `json:"cluster,omitempty"`  // selects the entries under clusters: in gitops.yaml
	// SourceRecipients are those of Recipients that only the selected source has.
	SourceRecipients []string `json:"sourceRecipients,omitempty"`
}

// SOPSKeys is the text of an age identity file.
type SOPSKeys struct {
	Identities string `json:"identities"`
}

// SOPSRecipient is the public half of an age key.
type SOPSRecipient struct {
	Recipient string `json:"recipient"`
}

const (
	maxVariableName = 200
	maxVariableFile = 1024
)

var (
	variableName  = regexp.MustCompile(`^[\pL\pN_.\[\]-]+$`)
	fileOwner     = regexp.MustCompile(`^(\d{1,10}:\d{1,10}|:)$`)
	variableOwner = regexp.MustCompile(`^([A-Za-z0-9][\w.-]*)?$`)
)

func validateVariableScope(s manifest.VariableScope) error {
	for _, name := range []string{s.Source, s.Stack} {
		if len(name) > maxVariableName || !variableOwner.MatchString(name) {
			return Invalidf("invalid source or stack name %q; use letters, digits, - and _", clip.Marked(name, 100))
		}
	}
	if s.Node != "" && s.Stack != "" {
		return Invalidf("variables belong to a stack or to a node; use only one of --stack and --node")
	}
	if len(s.Node) > maxVariableName || strings.ContainsFunc(s.Node, unicode.IsControl) {
		return Invalidf("invalid node name %q; use the name that `gitopsctl node ls` shows", clip.Marked(s.Node, 100))
	}
	isOfOneStack := s.Stack != "" && !s.Preview
	if isRelative := s.File == path.Clean(s.File) && !path.IsAbs(s.File); s.Mounted && (!isOfOneStack || !isRelative) {
		return Invalidf("a stored file needs --stack, and a path relative to the stack's directory")
	}
	if len(s.File) > maxVariableFile || strings.ContainsFunc(s.File, unicode.IsControl) {
		return Invalidf("invalid env_file path; use at most %d printable characters", maxVariableFile)
	}
	return nil
}

func validateStoredFile(set manifest.VariableSet) error {
	if len(set.Variables) != 1 || set.Variables[0].Name != manifest.StoredFileName(set.File) {
		return Invalidf("a stored file is one variable that is named after its path")
	}
	v := set.Variables[0]
	content, err := base64.StdEncoding.DecodeString(v.Value)
	isExposed := v.Plain && v.Value != ""
	if err != nil || len(content) > manifest.MaxSecret || isExposed {
		return Invalidf("a stored file must be sealed, in base64, and have at most %s", manifest.Bytes(manifest.MaxSecret))
	}
	if v.Mode == 0 || v.Mode > 0o777 || !fileOwner.MatchString(v.UID+":"+v.GID) {
		return Invalidf("a stored file needs permission bits, and numbers or nothing as its owner")
	}
	return validateVariableScope(set.VariableScope)
}

func validateVariables(_ Operation, set manifest.VariableSet) error {
	if set.Mounted {
		return validateStoredFile(set)
	}
	for i, v := range set.Variables {
		if len(v.Name) > maxVariableName || !variableName.MatchString(v.Name) { // not quoted: it may be a value
			return Invalidf("variable %d has an invalid name; use at most %d letters, digits, ., - and _",
				i+1, maxVariableName)
		}
		// JSON encoders replace invalid UTF-8 with RuneError.
		if strings.ContainsRune(v.Value, 0) || strings.ContainsRune(v.Value, utf8.RuneError) {
			return Invalidf("variable %s is not UTF-8 text; store binary data with `gitopsctl secret set`", v.Name)
		}
		if strings.HasPrefix(v.Value, "ENC[AES256_GCM,") {
			return Invalidf("variable %s is SOPS ciphertext; commit the encrypted file, or decrypt it first", v.Name)
		}
	}
	return validateVariableScope(set.VariableScope)
}

func validateVariableRemoval(op Operation, r VariableRemoval) error {
	if err := op.require(r.All != (len(r.Names) > 0), "either variable names or --all"); err != nil {
		return err
	}
	return validateVariableScope(r.VariableScope)
}

func validateVariableRevert(op Operation, r VariableRemoval) error {
	if err := op.require(!r.All && len(r.Names) > 0, "variable names"); err != nil {
		return err
	}
	return validateVariableScope(r.VariableScope)
}
