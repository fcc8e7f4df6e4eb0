// Package ignored compares what Git ignores in a checkout with what the cluster has instead: stored variables for env
// files, and stored copies of mounted files.
package ignored

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// List returns the untracked files and directories that Git ignores, relative to the root of a
// work tree. Outside a repository there are none.
func List(ctx context.Context, root string) ([]string, error) {
	info, err := os.Stat(filepath.Join(root, ".git"))
	if err == nil && info.IsDir() {
		_, err = os.Stat(filepath.Join(root, ".git", "HEAD"))
	}
	if os.IsNotExist(err) {
		return nil, nil
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", "-c", "core.fsmonitor=false",
		"ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		line, _, _ := strings.Cut(stderr.String(), "\n")
		return nil, fmt.Errorf("list the files that Git ignores: %w %s", err, line)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}
