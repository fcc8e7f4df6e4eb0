package manifest

import (
	"encoding/base64"
	"path"
	"slices"
	"strings"
)

// This file describes the mounted files that Git ignores and the cluster stores. Each is the only variable of a
// [VariableScope.Mounted] set, so it is sealed, listed, reverted and backed up like any other.

// StoredFileName returns the name of the variable that holds a file. It has a slash, unlike that of any other variable.
func StoredFileName(file string) string {
	if strings.HasPrefix(file, "../") {
		return file
	}
	return "./" + file
}

// NewStoredFile returns the set that holds a file of a stack. file is relative to the stack's directory.
func NewStoredFile(stack, file string, content []byte, mode uint32) VariableSet {
	v := Variable{Name: StoredFileName(file), Value: base64.StdEncoding.EncodeToString(content), Mode: mode}
	scope := VariableScope{Stack: stack, File: file, Mounted: true}
	return VariableSet{VariableScope: scope, Variables: []Variable{v.Normalized()}}
}

// FileContent returns the bytes of a stored file, or the placeholder that a client has in their place. It returns nil
// if the value is unknown, as in a listing, or invalid.
func (v Variable) FileContent() []byte {
	if IsPlaceholder(v.Value) {
		return []byte(v.Value)
	}
	content, err := base64.StdEncoding.DecodeString(v.Value)
	if isUnknown := v.Value == "" && !v.Plain; err != nil || isUnknown {
		return nil
	}
	return content
}

// toolNames are the files and directories that editors, desktops and developers' tools leave in a checkout.
var toolNames = strings.Fields(`.DS_Store Thumbs.db desktop.ini .directory .idea .vscode .history .git .envrc .direnv
	.terraform .venv venv node_modules compose.override.yml compose.override.yaml docker-compose.override.yml
	docker-compose.override.yaml`)

// IsToolPath reports whether a relative path belongs to a tool or is a log, and so is no input of a service.
func IsToolPath(name string) bool {
	isOfTool := func(part string) bool {
		return slices.Contains(toolNames, part) || strings.HasPrefix(part, ".gitopsd") || strings.HasPrefix(part, "._")
	}
	base := path.Base(name)
	isEditorCopy := strings.HasSuffix(base, "~") || slices.Contains([]string{".swp", ".swo"}, path.Ext(base))
	isLog := path.Ext(base) == ".log" || strings.Contains(base, ".log.")
	return isEditorCopy || isLog || IsCachePath(name) || slices.ContainsFunc(strings.Split(name, "/"), isOfTool)
}
