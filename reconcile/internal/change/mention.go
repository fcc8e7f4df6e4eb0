package change

import (
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the evidence that one service calls another.

// accountVariable matches the variables that name a user or a database, which are often called like their server.
var accountVariable = regexp.MustCompile(`(USER|USERNAME|PASSWORD|DB_NAME|DATABASE_NAME|PGDATABASE|POSTGRES_DB)$`)

// MountedFiles returns the text files of a mount from the repository, by their paths in the container. It may leave out
// large files.
type MountedFiles func(m manifest.Mount) map[string]string

// Mention returns where the settings of a service mention a name, such as "variable DB_HOST" or "file /etc/nginx.conf".
// It returns "" if they do not, and never a value. files may be nil.
func Mention(spec *manifest.Service, name Holding, files MountedFiles) string {
	host := hostOf(name)
	return findMention(spec, name, files, func(text string) bool { return containsHost(text, host, "") })
}

// sourceFile matches the files of programs, in which only a string can be a host name.
var sourceFile = regexp.MustCompile(`\.(py|[cm]?js|ts|php|rb|go|java|lua|pl)$`)

// stringLiteral matches the strings of such a file that stand on one line.
var stringLiteral = regexp.MustCompile("\"[^\"\n]*\"|'[^'\n]*'|`[^`\n]*`")

// accountSetting matches what [accountVariable] does within a text, with its value.
var accountSetting = regexp.MustCompile(`(?i)(user|username|password|db_?name)["']?[ \t]*(=>|[=:])[ \t]*("[\w-]*"|'[\w-]*'|\w+)`)

// Call is [Mention] for warnings and approvals, where a false one costs more. It skips accounts and identifiers in
// files, and other domains that begin with the name, such as blog.example.com. stack is the one that has the name.
func Call(spec *manifest.Service, name Holding, stack string, files MountedFiles) string {
	host := hostOf(name)
	isCalled := func(text string) bool {
		isQualified := containsHost(text, host+"."+stack, "") || containsHost(text, host+"."+name.Network, "")
		return isQualified || containsHost(text, host, ".")
	}
	if files == nil {
		return findMention(spec, name, nil, isCalled)
	}
	return findMention(spec, name, func(m manifest.Mount) map[string]string {
		all := files(m)
		texts := make(map[string]string, len(all))
		for _, path := range state.Keys(all) {
			if !strings.Contains(all[path], host) {
				continue
			}
			texts[path] = accountSetting.ReplaceAllString(all[path], "${1}")
			if sourceFile.MatchString(path) {
				texts[path] = strings.Join(stringLiteral.FindAllString(texts[path], -1), "\n")
			}
		}
		return texts
	}, isCalled)
}

func findMention(spec *manifest.Service, name Holding, files MountedFiles, isMentioned func(text string) bool) string {
	host := hostOf(name)
	pod, _ := spec.Workload()
	if labels := strings.Split(name.Value, "."); name.Kind == KindFrontend && len(labels) > 2 && pod.Namespace != "" {
		namespace := labels[1]
		isMentioned = func(text string) bool { // a pod finds only its own namespace without its name
			return containsHost(text, host+"."+namespace, "") || namespace == pod.Namespace && containsHost(text, host, ".")
		}
	}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, key := range state.Keys(c.Env) {
			if !accountVariable.MatchString(key) && isMentioned(c.Env[key]) {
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

// hostOf returns a name as clients write it. They leave out the namespace and the domain of a frontend.
func hostOf(name Holding) string {
	if name.Kind != KindFrontend {
		return name.Value
	}
	host, _, _ := strings.Cut(name.Value, ".")
	return host
}

// containsHost reports whether a text has a host name that is not part of a longer name or of a path, and that none
// of the characters in continuations follows.
func containsHost(text, host, continuations string) bool {
	const maxCredentials = 256
	const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
	for from := 0; ; from++ {
		at := strings.Index(text[from:], host)
		if at < 0 || host == "" {
			return false
		}
		from += at
		before := text[:from]
		after := text[from+len(host):]
		continuesName := before != "" && strings.ContainsAny(before[len(before)-1:], nameCharacters+".")
		isInPath := strings.HasSuffix(before, "/") && !strings.HasSuffix(before, "//")
		isContinued := after != "" && strings.Contains(nameCharacters+continuations, after[:1])
		rest := after[:min(len(after), maxCredentials)]
		end := strings.IndexAny(rest, "/@ \t\n")
		isSchemeOrUser := strings.HasPrefix(after, "://") || end >= 0 && rest[end] == '@'
		if !continuesName && !isInPath && !isContinued && !isSchemeOrUser {
			return true
		}
	}
}
