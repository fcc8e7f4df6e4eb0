package api

import (
	"bytes"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/internal/filemask"
)

// GetStackFiles needs the operator role, because masking cannot recognize every secret in a file. An operator can
// already read what a stack's containers get.
var GetStackFiles = newEndpoint[StackFileQuery, StackFiles]("GET /v1/stack/files", RoleOperator, stackScope,
	"List the files that define a stack or that it mounts, and read one of them with secrets masked")

// StackFileQuery selects a file of a stack.
type StackFileQuery struct {
	Stack string `json:"stack"`
	Path  string `json:"path"` // one of [StackFiles.Paths]; empty means the first
}

// StackFiles describes a stack's files in the newest commit that the leader has rendered. It is empty if the leader has
// not found the stack in any commit.
type StackFiles struct {
	Commit    string    `json:"commit,omitempty"`
	Paths     []string  `json:"paths,omitempty"`     // relative to the repository; the defining files come first
	Truncated bool      `json:"truncated,omitempty"` // the stack has more files
	File      StackFile `json:"file,omitzero"`
}

// StackFile is a file as it was committed, without its secrets.
type StackFile struct {
	Path     string         `json:"path"`
	Text     string         `json:"text,omitempty"`
	Masked   bool           `json:"masked,omitempty"`   // parts of Text are replaced by ***
	Withheld WithheldReason `json:"withheld,omitempty"` // why there is no Text
	URL      string         `json:"url,omitempty"`      // if the source's forge is known
	EditURL  string         `json:"editURL,omitempty"`  // the forge's editor, if the source also follows a branch
}

// WithheldReason is the reason why a file is not shown.
type WithheldReason string

// The reasons why a file is not shown.
const (
	WithheldSecret WithheldReason = "secret"
	WithheldBinary WithheldReason = "binary"
	WithheldLarge  WithheldReason = "large"
)

// MaskFile returns a committed file for display.
func MaskFile(path string, data []byte) StackFile {
	switch {
	case filemask.IsSecretFile(path) || filemask.IsEnvFile(path):
		return StackFile{Path: path, Withheld: WithheldSecret}
	case !utf8.Valid(data) || bytes.ContainsRune(data, 0):
		return StackFile{Path: path, Withheld: WithheldBinary}
	}
	text, isMasked := filemask.Committed(path, string(data))
	return StackFile{Path: path, Text: text, Masked: isMasked}
}
