package extension

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxChecks      = 16 // of one service
	maxCheckLength = 1024
)

type check struct {
	URL    string `yaml:"url" doc:"HTTP or HTTPS URL. Its host is localhost, a service of the source, or a host that one serves. Required."`
	Status int    `yaml:"status" min:"200" max:"599" doc:"Expected status. Default: any below 400."`
	Text   string `yaml:"text" doc:"Text that the first MiB of the page must contain."`
}

// expandChecks replaces each URL that stands for a check with its long form.
func expandChecks(extensions map[string]any) map[string]any {
	own, _ := extensions[Key].(map[string]any)
	if own["check"] == nil && own["checks"] == nil {
		return extensions
	}
	expand := func(value any) any {
		if url, isShort := value.(string); isShort {
			return map[string]any{"url": url}
		}
		return value
	}
	own = maps.Clone(own)
	own["check"] = expand(own["check"])
	if list, isList := own["checks"].([]any); isList {
		list = slices.Clone(list)
		for i := range list {
			list[i] = expand(list[i])
		}
		own["checks"] = list
	}
	return map[string]any{Key: own}
}

var checkURL = regexp.MustCompile(`^https?://[A-Za-z0-9][\w.-]*(?::(\d+))?(/[^\s#]*)?$`)

func (c *Converter) applyChecks(s *manifest.Service, one *check, several []*check) {
	for _, in := range append([]*check{one}, several...) {
		key := Key + ".checks"
		if in == one {
			key = Key + ".check"
		}
		switch {
		case in == nil:
		case !isCheckURL(in.URL):
			c.Refuse(s.Name, key, "the URL is invalid; write one without a password, such as http://localhost:8080/health")
		case len(in.URL) > maxCheckLength || len(in.Text) > maxCheckLength:
			c.Refuse(s.Name, key, "the URL or the text is longer than %d bytes; shorten it", maxCheckLength)
		case s.Job():
			c.Refuse(s.Name, key, "a job serves no requests; move the check to the service that does")
		case len(s.Checks) == maxChecks:
			c.Refuse(s.Name, key, "a service can have %d checks; remove some", maxChecks)
			return
		default:
			s.Checks = append(s.Checks, manifest.Check(*in))
		}
	}
}

func (c *Converter) applyIgnoredHosts(s *manifest.Service, hosts []string) {
	const key = Key + ".ignoreHosts"
	for _, host := range hosts {
		host = strings.ToLower(host)
		switch {
		case !manifest.IsRouteHost(host) || strings.Contains(host, "*"):
			c.Refuse(s.Name, key, "%.100q is no host name; write one without a scheme, port or wildcard, such as nas.example.org", host)
		case len(s.IgnoredHosts) == maxIgnoredHosts:
			c.Refuse(s.Name, key, "a service can ignore %d hosts; remove some", maxIgnoredHosts)
			return
		default:
			s.IgnoredHosts = append(s.IgnoredHosts, host)
		}
	}
}

const maxIgnoredHosts = 100

func isCheckURL(text string) bool {
	m := checkURL.FindStringSubmatch(text)
	if _, err := url.Parse(text); m == nil || err != nil {
		return false
	}
	port, err := strconv.ParseUint(cmp.Or(m[1], "80"), 10, 16)
	return err == nil && port != 0
}
