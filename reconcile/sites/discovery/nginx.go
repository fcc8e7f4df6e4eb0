package discovery

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// This file reads the hosts in the files of nginx.

var (
	nginxVariable = regexp.MustCompile(`\$\w+`)
	nginxAddress  = regexp.MustCompile(`^(?:https?://)?([\w.~-]+(?::\d+)?)`)
	nginxPasses   = []string{"proxy_pass", "fastcgi_pass", "uwsgi_pass"}
)

// hostsInNginx reads the server blocks in some files. domain completes a name such as app.*, if it is valid.
func hostsInNginx(language syntax, texts map[string]string, domain string) (all []host) {
	if _, isValid := parseAddress(domain); !isValid {
		domain = "localhost"
	}
	var config []directive
	for _, name := range namesMatching(nginxFile, texts) {
		config = append(config, language.parse(texts[name])...)
	}
	pools := map[string]string{}
	for _, pool := range findAll(config, "upstream") {
		pools[pool.arg(0)] = submatch(nginxAddress, findFirst(pool.block, "server").arg(0))
	}
	includes := newIncluder(language, "include", texts)
	for _, d := range findAll(config, "server") {
		server := includes.resolve(d.block, 0, includes.loadFiles)
		upstream := nginxUpstream(server, pools)
		listeners := nginxListeners(server)
		for _, name := range nginxNames(server, domain) {
			for _, a := range listeners[:min(len(listeners), maxPerSource-len(all))] {
				a.host = name
				all = append(all, host{address: a, upstream: upstream})
			}
		}
	}
	return all
}

func nginxNames(server []directive, domain string) (names []string) {
	for _, d := range findAll(server, "server_name") {
		for _, name := range words(strings.Join(d.args, " ")) {
			if prefix, isOpen := strings.CutSuffix(name, ".*"); isOpen {
				name = prefix + "." + domain
			}
			isPattern := strings.HasPrefix(name, "~") && !secretMarker.MatchString(name)
			if a, isValid := parseAddress(name); isValid && !isPattern {
				names = append(names, a.host)
			}
		}
	}
	return names
}

// nginxListeners returns the schemes and ports at which a check reaches a server. Those for IPv6 count if it has no
// other, because they may accept IPv4 too.
func nginxListeners(server []directive) (all []address) {
	listens := findAll(server, "listen")
	if len(listens) == 0 {
		return []address{{scheme: "http", port: 80}}
	}
	if all = nginxListenersOn(listens, "", "0.0.0.0:", "*:"); len(all) > 0 {
		return all
	}
	return nginxListenersOn(listens, "[::]:")
}

// nginxListenersOn returns the listeners whose port follows one of some prefixes.
func nginxListenersOn(listens []directive, prefixes ...string) (all []address) {
	for _, d := range listens {
		a := address{scheme: "http"}
		for _, prefix := range prefixes {
			a.port = cmp.Or(a.port, parsePort(strings.TrimPrefix(d.arg(0), prefix)))
		}
		if slices.Contains(d.args, "ssl") {
			a.scheme = "https"
		}
		if a.port != 0 && !slices.Contains(d.args, "proxy_protocol") && !slices.Contains(d.args, "quic") {
			all = append(all, a)
		}
	}
	return all
}

// nginxUpstream returns the upstream of the location /, or else the server's first one without its port.
func nginxUpstream(server []directive, pools map[string]string) address {
	const maxValue = 300 // bytes
	var root []directive
	for _, d := range findAll(server, "location") {
		if d.arg(0) == "/" || d.arg(0) == "^~" && d.arg(1) == "/" {
			root = append(root, d.block...)
		}
	}
	own := slices.DeleteFunc(slices.Clone(root), func(d directive) bool { return d.hasBlock })
	nearestFirst := slices.Concat(own, root, server)
	values := map[string]string{}
	for _, d := range findAll(nearestFirst, "set") {
		if len(d.arg(1)) <= maxValue {
			values[d.arg(0)] = cmp.Or(values[d.arg(0)], d.arg(1))
		}
	}
	url := findFirst(nearestFirst, nginxPasses...).arg(0)
	for i := 0; i < 2 && len(url) <= maxValue; i++ { // a value may have variables
		url = nginxVariable.ReplaceAllStringFunc(url, func(name string) string { return cmp.Or(values[name], name) })
	}
	name := submatch(nginxAddress, url)
	isHTTP := strings.HasPrefix(url, "http://") && len(findAll(root, nginxPasses...)) > 0
	return upstreamAt(cmp.Or(pools[name], name), isHTTP)
}
