package change

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the evidence that one service calls another.

// MountedFiles returns the text files of a mount from the repository, by their paths in the container. It may leave out
// large files.
type MountedFiles func(m manifest.Mount) map[string]string

// Mention returns where the settings of a service mention a name, such as "variable DB_HOST" or "file /etc/nginx.conf".
// It returns "" if they do not, and never a value. files may be nil.
func Mention(spec *manifest.Service, name Holding, files MountedFiles) string {
	host := name.Value
	if name.Kind == KindFrontend { // clients leave out the namespace and the domain
		host, _, _ = strings.Cut(host, ".")
	}
	isMentioned := func(text string) bool { return containsHost(text, host) }
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, key := range state.Keys(c.Env) {
			if isMentioned(c.Env[key]) {
				return "variable " + key
			}
		}
		for _, words := range []*[]string{c.Entrypoint, c.Command} {
			if words != nil && slices.ContainsFunc(*words, isMentioned) {
				return "command"
			}
		}
		for _, m := range c.Mounts {
			if m.Digest == "" || files == nil {
				continue
			}
			texts := files(m)
			for _, path := range state.Keys(texts) {
				if isMentioned(texts[path]) {
					return "file " + path
				}
			}
		}
	}
	return ""
}

// containsHost reports whether a text has a host name that is not part of a longer name or of a path.
func containsHost(text, host string) bool {
	const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
	for from := 0; ; from++ {
		at := strings.Index(text[from:], host)
		if at < 0 || host == "" {
			return false
		}
		from += at
		before := text[:from]
		after := text[from+len(host):]
		continuesName := before != "" && strings.Contains(nameCharacters+".", before[len(before)-1:])
		isInPath := strings.HasSuffix(before, "/") && !strings.HasSuffix(before, "//")
		isContinued := after != "" && strings.Contains(nameCharacters, after[:1])
		if !continuesName && !isInPath && !isContinued {
			return true
		}
	}
}
