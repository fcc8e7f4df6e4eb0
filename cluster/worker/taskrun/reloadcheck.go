package taskrun

import (
	"context"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tests the new files of a container before it gets its reload signal, which has no result.

const reloadCheckTimeout = 30 * time.Second

// logPrefix matches the time and process in a line of nginx, which would make each retry a new report.
var logPrefix = regexp.MustCompile(`(?m)^[\d/]+ [\d:]+ (\[\w+\] )\d+#\d+: `)

// checkReload returns an error if the declared command or the program's own test rejects the mounted files.
func (j *Job) checkReload(ctx context.Context, c *manifest.Container, now runtime.Container) error {
	command := c.ReloadCheck
	if len(command) == 0 {
		command = findOwnTest(now.PID)
	}
	if len(command) == 0 {
		return nil
	}
	var out OutputTail
	request := runtime.ExecRequest{Command: command, Stdout: &out, Stderr: &out, Timeout: reloadCheckTimeout}
	code, err := j.ExecSealed(ctx, &j.Task, now.ID, request)
	if err != nil {
		return fmt.Errorf("run reloadCheck: %w", err)
	}
	if code == 0 {
		return nil
	}
	out.mu.Lock()
	defer out.mu.Unlock()
	text := logPrefix.ReplaceAllString(j.MaskOutput(&j.Task.Spec, string(out.buf)), "$1")
	isNoise := func(line string) bool { return line == "" || strings.HasPrefix(line, "{") }
	lines := slices.DeleteFunc(strings.Split(strings.ToValidUTF8(text, "?"), "\n"), isNoise)
	return fmt.Errorf("their test exited with %d: %.300s", code, strings.Join(lines[max(len(lines)-2, 0):], " "))
}

// findOwnTest returns the test of the program that a process runs, or that it has started, as an init process does.
func findOwnTest(pid int) []string {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	for process := range strings.FieldsSeq(fmt.Sprintf("%d %s", pid, children)) {
		cmdline, _ := os.ReadFile("/proc/" + process + "/cmdline")
		if command := ownTest(strings.Split(strings.TrimRight(string(cmdline), "\x00"), "\x00")); command != nil {
			return command
		}
	}
	return nil
}

// ownTest returns the command with which a running nginx or Caddy tests the configuration that it has loaded, or nil.
func ownTest(args []string) []string {
	title, isNginx := strings.CutPrefix(args[0], "nginx: master process ")
	words := strings.Fields(title)
	switch {
	case isNginx && len(words) > 0:
		command := append([]string{words[0], "-t", "-q"}, keepOptions(words, "-c", "-p", "-e")...)
		if _, rest, _ := strings.Cut(title, " -g "); strings.Contains(rest, ";") {
			command = append(command, "-g", rest[:strings.LastIndex(rest, ";")+1])
		}
		return command
	case path.Base(args[0]) == "caddy" && slices.Index(args, "run") == 1:
		return append([]string{args[0], "validate"}, keepOptions(args, "--config", "-c", "--adapter", "-a", "--envfile")...)
	}
	return nil
}

// keepOptions returns the named options of a command, with their values.
func keepOptions(args []string, names ...string) (kept []string) {
	for i, arg := range args {
		name, _, _ := strings.Cut(arg, "=")
		isValue := i > 0 && slices.Contains(names, args[i-1])
		if isValue || slices.Contains(names, name) {
			kept = append(kept, arg)
		}
	}
	return kept
}
