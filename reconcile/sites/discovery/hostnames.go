package discovery

import (
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file finds the host names that an empty variable has left invalid, such as "app." of app.${DOMAIN}. A proxy
// serves such a name to the agent, but no client asks for it, so it is no site.

// incompleteName matches a name with an empty label, or with a label that begins or ends with a hyphen. Only a name
// with a domain may end with a dot.
var incompleteName = regexp.MustCompile(`^$|^[.-]|\.[.-]|-\.|-$|^[^.]*\.$`)

func hasIncompleteName(h host) bool { return incompleteName.MatchString(h.host) }

// ruleHasIncompleteName reports whether a rule of Traefik has such a host.
func ruleHasIncompleteName(rule string) bool {
	alternatives, _ := proxyrule.Parse(rule) // one that does not parse gets another warning
	for _, m := range slices.Concat(alternatives...) {
		isHost := strings.EqualFold(m.Name, "host") || strings.EqualFold(m.Name, "hostheader")
		if isHost && slices.ContainsFunc(m.Args, incompleteName.MatchString) {
			return true
		}
	}
	return false
}

var hostOfAddress = regexp.MustCompile(`^(?:https?://)?([^:/]*)`)

// addressesHaveIncompleteName reports whether a site block of Caddy has such a host. It may have none at all.
func addressesHaveIncompleteName(list string) bool {
	return slices.ContainsFunc(words(list), func(address string) bool {
		name := submatch(hostOfAddress, address)
		return name != "" && incompleteName.MatchString(name)
	})
}

// filesHaveIncompleteName reports whether the files of a proxy have such a host.
func filesHaveIncompleteName(spec *manifest.Service, files change.MountedFiles) bool {
	const gap = "0unset0" // keeps the name valid until it has been read
	return slices.ContainsFunc(parseProxyFiles(spec, files, gap).hosts, func(h host) bool {
		return h.host != gap && incompleteName.MatchString(strings.ReplaceAll(h.host, gap, "")) // alone, it may hold settings
	})
}
