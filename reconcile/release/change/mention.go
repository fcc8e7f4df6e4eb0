package change

import (
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guesses from its settings whether one service calls another. That may add a note to a plan, ask before
// two stacks share a name, or say which updates may have broken a failing site. It never orders, stalls or rolls back
// by itself.

// MountedFiles returns the text files of a mount from the repository, by their paths in the container. It may leave out
// large files.
type MountedFiles func(m manifest.Mount) map[string]string

var (
	comment = regexp.MustCompile(`(?m)(^|\s)(#|//\s).*|^\s*(--\s|;|//).*`)
	// beforeHost matches what introduces a host: a scheme, a user, or the name of a setting such as DB_HOST.
	beforeHost = regexp.MustCompile(`(?i)(://|@|\s-h\s*|(hosts?|hostname|servers?|addr|address|upstream|endpoint|` +
		`reverse_proxy)["']?[ \t]*(=>|[=:, ])[ \t]*["']?)$`)
	// afterUser matches the rest of an account in a URL.
	afterUser = regexp.MustCompile(`^(:[^/@\s]*)?@`)
)

// Call returns where the settings of a service use a name as an address, such as "variable DB_HOST" or
// "file /etc/nginx.conf". It returns "" if they do not, and never a value. stack is the one that has the name, and files
// may be nil.
func Call(spec *manifest.Service, name Holding, stack string, files MountedFiles) string {
	return NewCaller(spec, files).Call(name, stack)
}

// Caller has the settings of a service, to look for many names in them.
type Caller struct {
	spec     *manifest.Service
	settings []setting
}

// NewCaller reads the settings of a service. files may be nil.
func NewCaller(spec *manifest.Service, files MountedFiles) Caller {
	return Caller{spec: spec, settings: settingsOf(spec, files)}
}

// Call is [Call] for this service.
func (c Caller) Call(name Holding, stack string) string {
	var address *regexp.Regexp
	start := name.Value
	if name.Kind == KindFrontend {
		start, _, _ = strings.Cut(start, ".")
	}
	for _, s := range c.settings {
		text := s.text
		if !strings.Contains(text, start) {
			continue
		}
		if address == nil {
			address = addressPattern(c.spec, name, stack)
		}
		if strings.HasPrefix(s.where, "file ") {
			text = comment.ReplaceAllString(text, "")
		}
		for _, m := range address.FindAllStringSubmatchIndex(text, -1) {
			before, after := text[max(0, m[2]-40):m[2]], text[m[3]:]
			hasPort := strings.Contains(text[m[2]:m[3]], ":") && !strings.HasSuffix(before, "/")
			if (hasPort || beforeHost.MatchString(before)) && !afterUser.MatchString(after) {
				return s.where
			}
		}
	}
	return ""
}

// NamesFor returns the names by which a caller reaches a service of a stack, including the usual generated ones.
func NamesFor(caller *manifest.Service, stack string, callee *manifest.Service) (all []Holding) {
	for _, name := range calledNames(callee) {
		if !isAttached(caller, name.Network) {
			continue
		}
		all = append(all, name)
		if name.Kind != KindName || name.Value != callee.Name {
			continue
		}
		for _, generated := range []string{name.Value + "." + stack, stack + "-" + name.Value + "-1", stack + "_" + name.Value} {
			all = append(all, Holding{Kind: KindName, Network: name.Network, Value: generated})
		}
	}
	return all
}

// addressPattern matches a name as a caller would write it, with its port.
func addressPattern(caller *manifest.Service, name Holding, stack string) *regexp.Regexp {
	host := regexp.QuoteMeta(name.Value) + `(?:\.` + regexp.QuoteMeta(stack) + `|\.` + regexp.QuoteMeta(name.Network) + `)?`
	if labels := strings.Split(name.Value, "."); name.Kind == KindFrontend && len(labels) > 1 {
		host = regexp.QuoteMeta(labels[0]) + `(?:\.` + regexp.QuoteMeta(labels[1]) + `(?:\.[\w.-]*)?)`
		if pod, _ := caller.Workload(); pod.Namespace == "" || pod.Namespace == labels[1] {
			host += "?" // a pod finds only its own namespace without its name
		}
	}
	return regexp.MustCompile(`(?:^|[^\w.-])(` + host + `(?::\d+)?)(?:$|[^\w.-])`)
}

// setting is a variable, a command or a mounted file.
type setting struct{ where, text string }

func settingsOf(spec *manifest.Service, files MountedFiles) (all []setting) {
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, key := range state.Keys(c.Env) {
			all = append(all, setting{"variable " + key, key + "=" + c.Env[key]})
		}
		for _, words := range []*[]string{c.Entrypoint, c.Command} {
			if words != nil {
				all = append(all, setting{"command", strings.Join(*words, " ")})
			}
		}
		for _, m := range c.Mounts {
			if m.Digest == "" || files == nil {
				continue
			}
			byPath := files(m)
			for _, path := range state.Keys(byPath) {
				all = append(all, setting{"file " + path, byPath[path]})
			}
		}
	}
	return all
}
