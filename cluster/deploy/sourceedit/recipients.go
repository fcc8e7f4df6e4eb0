package sourceedit

import (
	"net/url"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// recipient is a host to which a credential is presented.
type recipient struct{ flag, host string }

// checkRecipients refuses a change that would present a stored credential to a host that has not had it.
func checkRecipients(before, next *api.SourceSpec, given map[string]bool) error {
	known := recipientsOf(before)
	var flags, hosts []string
	for _, r := range recipientsOf(next) {
		if !given[r.flag] && !slices.Contains(known, r) {
			flags = append(flags, "--"+r.flag)
			hosts = append(hosts, r.host)
		}
	}
	if len(flags) == 0 {
		return nil
	}
	slices.Sort(flags)
	return api.Invalidf("source %s: its stored credentials are not sent to the new host %s; also pass %s "+
		"(an empty value removes a credential)", next.Name, hosts[0], strings.Join(slices.Compact(flags), " and "))
}

func recipientsOf(s *api.SourceSpec) (all []recipient) {
	add := func(flag, credential, host string) {
		if credential != "" && host != "" {
			all = append(all, recipient{flag, host})
		}
	}
	addForge := func(host string) {
		add("forge-token-file", s.Forge.Token, host)
		add("github-app-key-file", s.Forge.AppKey, host)
	}
	gitHost, isHTTP := hostOf(s.URL)
	if isHTTP {
		add("username", s.Username, gitHost)
		add("token-file", s.Token, gitHost)
	} else {
		add("key-file", s.Key, gitHost)
	}
	if s.Forge.Kind == "" {
		return all
	}
	forgeHost, _ := hostOf(s.Forge.API)
	if s.Forge.API == "" {
		forgeHost = gitHost
	}
	addForge(forgeHost)
	// Without credentials of its own, each of Git and the forge uses those of the other.
	if isHTTP && s.Token == "" {
		addForge(gitHost)
	}
	if s.Forge.Token == "" && s.Forge.AppKey == "" {
		add("token-file", s.Token, forgeHost)
	}
	return all
}

// hostOf returns the host of a URL, or "" for a directory. For HTTP it includes the port, because another port may be
// another service.
func hostOf(address string) (host string, isHTTP bool) {
	address = strings.ToLower(strings.TrimSpace(address))
	if strings.HasPrefix(address, "/") {
		return "", false
	}
	if !strings.Contains(address, "://") {
		address = "ssh://" + strings.Replace(address, ":", "/", 1)
	}
	u, err := url.Parse(address)
	if err != nil { // an IPv6 address in scp syntax, or an invalid URL
		return address[strings.LastIndex(address, "@")+1:], false
	}
	if u.Scheme == "http" || u.Scheme == "https" {
		return strings.TrimSuffix(u.Host, ":443"), true
	}
	return u.Hostname(), false
}
