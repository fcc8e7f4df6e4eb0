package traefik

import (
	"cmp"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the variables that nginx-proxy and its ACME companion look for.

const nginxProxy = "nginx-proxy"

var (
	inertForNginx = regexp.MustCompile(`docker\.sock$|^/etc/(localtime|timezone|nginx/dhparam)|^/usr/share/nginx/html|` +
		`^/var/log|^(TZ|DEFAULT_(HOST|ROOT)|ENABLE_(IPV6|HTTP[23])|TRUST_DOWNSTREAM_PROXY|DHPARAM_\w+|LOG_\w+|` +
		`DISABLE_ACCESS_LOGS|SSL_POLICY|HSTS|HTTPS_METHOD|ACME_HTTP_CHALLENGE_LOCATION|RESOLVERS|DOCKER_HOST)$`)
	// unconvertedVariable matches the variables of a site that move it to another port or replace VIRTUAL_HOST.
	unconvertedVariable = regexp.MustCompile(`^(VIRTUAL_HOST_MULTIPORTS|EXTERNAL_HTTPS?_PORT)$`)
	// unconvertedLabel matches nginx-proxy's labels, and inertLabel those of them that restrict nothing.
	unconvertedLabel = regexp.MustCompile(`^com\.github\.nginx-proxy\.nginx-proxy\.`)
	inertLabel       = regexp.MustCompile(`\.(keepalive|http[23]\.enable|non-get-redirect|trust-default-cert)$`)

	// internalNetworks are those of NETWORK_ACCESS=internal.
	internalNetworks = []string{"127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"}
)

func (c *converter) readNginxSites() {
	p := c.findProxy(nginxProxy, inertForNginx)
	p.lookFor = "htpasswd files, deny and auth directives, and ca.crt files"
	for _, s := range c.services {
		list := cmp.Or(s.env["VIRTUAL_HOST_MULTIPORTS"], s.env["VIRTUAL_HOST"])
		if list.value == "" {
			continue
		}
		hosts, ok := s.splitSites(list)
		if !ok || list != s.env["VIRTUAL_HOST"] {
			r := c.newSite(p, s, list.pos)
			r.failure = "it has VIRTUAL_HOST_MULTIPORTS, or its hosts are in an ignored file or in one variable; " +
				"write its routes by hand"
			continue
		}
		for _, host := range hosts {
			r := c.newSite(p, s, list.pos)
			c.readNginxSite(p, r, host)
			c.finishSite(p, r)
		}
	}
}

func (c *converter) readNginxSite(p *siteProxy, r *router, host text) {
	env := r.owner.env
	m, ok := hostMatch(host)
	if !ok { // nginx prefers an exact name, so no route gets its requests
		r.failure = "its host " + host.raw + " is a pattern; write the route by hand"
		return
	}
	if prefix := env["VIRTUAL_PATH"]; isValidPath(prefixPath, cmp.Or(prefix.value, "/")) && prefix.raw != sealedText {
		m.path, r.priority = prefix, len(strings.TrimPrefix(prefix.value, "/"))
	} else {
		r.refuseAsGuard("its VIRTUAL_PATH is a pattern or is unknown; write the route by hand")
	}
	r.matches, r.tls = []match{m}, nginxTLS(p, env, m.host)
	if dest := env["VIRTUAL_DEST"]; dest.raw == "/" {
		r.strip = []string{m.path.value}
	} else if dest.raw != "" {
		r.failure = "routes can only remove the prefix, as VIRTUAL_DEST=/ does"
	}
	if port := env["VIRTUAL_PORT"]; port.raw == sealedText {
		r.failure = "its VIRTUAL_PORT is in an ignored file; write the route by hand"
	} else if port.value != "" {
		r.route.Port = number(port.raw)
	} else {
		r.chooseNginxPort()
	}
	switch protocol := env["VIRTUAL_PROTO"].raw; protocol {
	case "", "http":
	case "https", "grpc":
		r.route.Protocol = protocol
	default:
		r.failure = "routes do not support VIRTUAL_PROTO=" + protocol
	}
	c.addNginxRules(p, r, m.host)
	r.compareWithNginx(p, m.host)
}

// chooseNginxPort follows nginx-proxy, which takes a container's only port, and otherwise 80. The image's ports count
// too, and are unknown here.
func (r *router) chooseNginxPort() {
	ports := map[string]bool{}
	for _, item := range slices.Concat(r.owner.items("ports", "target"), r.owner.items("expose")) {
		ports[strings.TrimSuffix(item[strings.LastIndex(item, ":")+1:], "/tcp")] = true
	}
	switch {
	case len(ports) > 1:
		r.route.Port = "80"
	case len(ports) == 1 && !ports["80"]:
		r.differences = append(r.differences, "the route uses the service's only port, but nginx-proxy used 80 if the "+
			"image exposes another; check the route's port")
	}
}

// compareWithNginx adds nginx-proxy's HSTS header, and lists what a route does differently.
func (r *router) compareWithNginx(p *siteProxy, host text) {
	setting := func(name string) string { return cmp.Or(r.owner.env[name], p.settings[name]).raw }
	differ := func(text string) { r.differences = append(r.differences, text) }
	switch hsts := setting("HSTS"); {
	case r.tls == manifest.TLSOff:
	case setting("HTTPS_METHOD") == "noredirect":
		differ("the route redirects HTTP to HTTPS; behind another proxy, run `gitopsctl ingress set --trusted-proxies CIDR`")
	case r.tls == manifest.TLSInternal:
		differ("the route has a certificate of the cluster's CA and no HSTS header; set its certificate and responseHeaders")
	case hsts == "":
		headers := map[string]string{"Strict-Transport-Security": "max-age=31536000"}
		r.addRule(&accessRule{name: "hsts", body: map[string]any{"responseHeaders": headers}}, false)
	case hsts != "off":
		differ("the route has no HSTS header; set Strict-Transport-Security under its responseHeaders")
	}
	if setting("HTTPS_METHOD") == "nohttp" {
		differ("the route answers HTTP with a redirect")
	}
	if trust := p.settings["TRUST_DOWNSTREAM_PROXY"].raw; trust != "" && trust != "false" {
		differ("the route replaces the X-Forwarded headers; run `gitopsctl ingress set --trusted-proxies CIDR` to keep them")
	}
	if p.settings["DEFAULT_HOST"].value == host.value {
		differ("it gets no requests for unknown hosts, as DEFAULT_HOST did; add a route for each")
	}
}

// nginxTLS never turns a site that may have had a certificate into a plain one.
func nginxTLS(p *siteProxy, env settings, host text) string {
	method := cmp.Or(env["HTTPS_METHOD"], p.settings["HTTPS_METHOD"]).raw
	certified := cmp.Or(env["LETSENCRYPT_HOST"], env["ACME_HOST"])
	hasCertificates := slices.ContainsFunc(p.mounts, func(at string) bool { return strings.HasPrefix(at, "/etc/nginx/certs") })
	switch {
	case method == "nohttps":
		return manifest.TLSOff
	case certified.isUnknown() || slices.Contains(splitList(strings.ToLower(certified.value)), host.value):
		return manifest.TLSAuto
	case p.service == nil || hasCertificates || method != "" || env["CERT_NAME"].raw != "":
		return manifest.TLSInternal
	}
	return manifest.TLSOff
}

func (c *converter) addNginxRules(p *siteProxy, r *router, host text) {
	s := r.owner
	switch access := s.env["NETWORK_ACCESS"].raw; {
	case access == "" || access == "external":
	case access == "internal" && !slices.Contains(p.mounts, "/etc/nginx/network_internal.conf"):
		r.addRule(&accessRule{name: "internal-networks", body: map[string]any{"allowFrom": internalNetworks}}, true)
	default:
		r.addRule(&accessRule{name: "network-access", hint: "NETWORK_ACCESS depends on a variable or on " +
			"network_internal.conf; list the clients under allowFrom"}, true)
	}
	for _, name := range slices.Sorted(maps.Keys(s.env)) {
		if unconvertedVariable.MatchString(name) {
			r.refuseAsGuard("routes have no equivalent of %s", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.allLabels)) {
		if unconvertedLabel.MatchString(name) && !inertLabel.MatchString(name) {
			r.refuseAsGuard("routes have no equivalent of the label %s", name)
		}
	}
	if files := c.findHostFiles(p, host); len(files) > 0 {
		name := map[bool]string{true: s.stack.Name + "-" + s.name, false: host.value}[host.isUnknown()]
		r.addRule(&accessRule{name: ruleName(name), hint: "nginx-proxy may protect " + host.raw + " with " +
			strings.Join(files, " and ") + "; an htpasswd file becomes basicAuth"}, true)
	}
}

// findHostFiles returns the files of the work tree that may restrict one host. Their mounts also need the review rule,
// because the server can have further files.
func (c *converter) findHostFiles(p *siteProxy, host text) (found []string) {
	if p.service == nil {
		return nil
	}
	for _, dir := range []string{"/etc/nginx/htpasswd", "/etc/nginx/vhost.d", "/etc/nginx/certs"} {
		var targets []string
		if own, _ := c.mountedFileOf(p.service, dir); own != "" {
			listed, _ := fs.ReadDir(c.root.FS(), own)
			for _, entry := range listed {
				targets = append(targets, path.Join(dir, entry.Name()))
			}
		}
		for _, target := range append(targets, p.mounts...) {
			name := path.Base(target)
			isOwn := host.isUnknown() || name == host.value || strings.HasPrefix(name, host.value+"_") ||
				name == host.value+".ca.crt"
			if path.Dir(target) == dir && isOwn && name[0] != '.' && (path.Base(dir) != "certs" || strings.HasSuffix(name, ".ca.crt")) {
				found = append(found, target)
			}
		}
	}
	return found
}
