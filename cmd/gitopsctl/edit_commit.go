package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// runGit runs Git in a work tree. Paths are taken literally.
func runGit(ctx context.Context, root string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", append([]string{"--literal-pathspecs"}, args...)...)
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %s", args[0], cmp.Or(strings.TrimSpace(stderr.String()+string(out)), err.Error()))
	}
	return strings.TrimSpace(string(out)), nil
}

// checkUnmodified fails if a file has changes of the user's, which a commit of that file would include.
func checkUnmodified(ctx context.Context, root, file string) error {
	changes, err := runGit(ctx, root, "status", "--porcelain", "--untracked-files=all", "--", file)
	if err == nil && changes != "" {
		return fmt.Errorf("%s has uncommitted changes; commit or stash them first, or omit --commit", file)
	}
	return err
}

// checkCommittable fails unless committing a file would record only an edit that is made now.
func checkCommittable(ctx context.Context, root, file string) error {
	if err := checkUnmodified(ctx, root, file); err != nil {
		return err
	}
	entry, err := runGit(ctx, root, "ls-files", "-v", "--", file)
	if err == nil && !strings.HasPrefix(entry, "H ") {
		return fmt.Errorf("%s is ignored, in a submodule, or marked assume-unchanged or skip-worktree; omit --commit", file)
	}
	return err
}

// commitFiles commits only the given files. Other staged changes stay staged. The user's hooks and signing apply.
func commitFiles(ctx context.Context, root, subject string, files []string) error {
	_, err := runGit(ctx, root, append([]string{"commit", "--quiet", "--only", "--message", subject, "--"}, files...)...)
	return err
}
