package discovery

import (
	"cmp"
	"regexp"
	"strings"
)

// This file reads the hosts in the files of nginx.

var (
	nginxServer   = regexp.MustCompile(`\b(server)\s*\{`)
	nginxInclude  = regexp.MustCompile(`\binclude\s+([^;\s]+)\s*;`)
	nginxSet      = regexp.MustCompile(`\bset\s+(\$\w+)\s+"?([\w.-]+)"?\s*;`)
	nginxVariable = regexp.MustCompile(`\$\w+`)
	nginxRoot     = regexp.MustCompile(`\blocation\s+(/)\s*\{`)
	nginxNames    = regexp.MustCompile(`\bserver_name\s+([^;]*);`)
	nginxListen   = regexp.MustCompile(`\blisten\s+(?:0\.0\.0\.0:|\*:)?(\d+)(\s[^;]*)?;`)
	nginxPass     = regexp.MustCompile(`\b(?:proxy|fastcgi|uwsgi)_pass\s+(?:https?://)?(\$?[\w.-]+(?::\d+)?)`)
	nginxUpstream = regexp.MustCompile(`\b(?:upstream\s+([\w.-]+)\s*\{[^}]*?\bserver|set\s+(\$\w+))\s+"?(?:https?://)?([\w.-]+(?::\d+)?)`)
)

// resolveServer replaces the includes of a server block, and the variables that it sets to one word.
func resolveServer(body string, files map[string]string) string {
	body = resolveIncludes(body, nginxInclude, func(pattern string) string { return strings.Join(includedBy(pattern, files), "\n") })
	values := map[string]string{}
	for _, m := range nginxSet.FindAllStringSubmatch(body, maxPerSource) {
		values[m[1]] = cmp.Or(values[m[1]], m[2])
	}
	return nginxVariable.ReplaceAllStringFunc(body, func(name string) string { return cmp.Or(values[name], name) })
}

// hostsInNginx reads server blocks, which may include some files. domain completes a name such as app.*, if it is valid.
func hostsInNginx(text string, files map[string]string, domain string) (all []host) {
	if _, isValid := parseAddress(domain); !isValid {
		domain = "localhost"
	}
	aliases := map[string]string{}
	addAliases := func(text string) {
		for _, m := range nginxUpstream.FindAllStringSubmatch(text, -1) {
			aliases[m[1]+m[2]] = m[3]
		}
	}
	addAliases(text)
	for text != "" {
		var body string
		_, body, text = nextBlock(nginxServer, text)
		addAliases(body)
		body = resolveServer(body, files)
		_, root, _ := nextBlock(nginxRoot, body)
		pass := cmp.Or(submatch(nginxPass, root), submatch(nginxPass, body))
		isHTTP := strings.Contains(root, "http://"+pass)
		if name, port, hasPort := strings.Cut(pass, ":"); hasPort {
			pass = cmp.Or(aliases[name], name) + ":" + port
		}
		upstream := upstreamAt(cmp.Or(aliases[pass], pass), isHTTP)
		listeners := nginxListen.FindAllStringSubmatch(body, MaxPerService)
		if !strings.Contains(body, "listen") {
			listeners = [][]string{{"", "80", ""}}
		}
		for _, name := range words(submatch(nginxNames, body)) {
			if prefix, isOpen := strings.CutSuffix(name, ".*"); isOpen {
				name = prefix + "." + domain
			} else if strings.HasPrefix(name, "~") && !secretMarker.MatchString(name) { // a regular expression
				continue
			}
			a, isValid := parseAddress(name)
			for _, m := range listeners {
				a.port = parsePort(m[1])
				a.scheme = map[bool]string{false: "http", true: "https"}[strings.Contains(m[2], "ssl")]
				isPlainTCP := !strings.Contains(m[2], "proxy_protocol") && !strings.Contains(m[2], "quic")
				if isValid && isPlainTCP {
					all = append(all, host{address: a, upstream: upstream})
				}
			}
		}
	}
	return all
}
