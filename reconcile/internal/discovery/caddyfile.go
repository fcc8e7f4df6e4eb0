package discovery

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reads the hosts in a Caddyfile.

var (
	caddySite     = regexp.MustCompile(`(?m)^([^{}\n]*)\{\s`)
	caddySnippet  = regexp.MustCompile(`(?m)^\s*\((\S+)\)\s*\{`)
	caddyImport   = regexp.MustCompile(`(?m)^[ \t]*import[ \t]+(.+)$`)
	caddyArgument = regexp.MustCompile(`\{args[.\[](\d+)\]?\}`)
	caddyMatcher  = regexp.MustCompile(`(?m)^\s*@(\S+)\s+(?:\{\s*)?host[ \t]+([^\n{}]+)`)
	caddyUpstream = regexp.MustCompile(`\b(?:reverse_proxy|php_fastcgi)\s+(?:/?\*\s+)?([\w~]\S*)`)
)

// hostsInCaddyfile reads a file. It may import the other ones.
func hostsInCaddyfile(text string, others map[string]string) (all []host) {
	text = resolveCaddyImports(text, others)
	if !caddySite.MatchString(text) { // a single site needs no braces
		text = strings.Replace(strings.TrimSpace(text), "\n", " {\n", 1)
	}
	for text != "" && len(all) < maxPerSource {
		var addresses, body string
		addresses, body, text = nextBlock(caddySite, text)
		for _, h := range caddyHosts(addresses) {
			h.upstream = caddyUpstreamIn(body)
			all = append(all, h)
		}
		if block := caddyHosts(strings.ReplaceAll(addresses, "*.", "any.")); len(block) > 0 && strings.Contains(addresses, "*.") {
			all = append(all, hostsInMatchers(body, block[0])...)
		}
	}
	return all
}

func caddyUpstreamIn(directives string) address {
	return upstreamAt(submatch(caddyUpstream, directives), !strings.Contains(directives, "fastcgi"))
}

// hostsInMatchers returns the hosts that a wildcard block handles by name.
func hostsInMatchers(body string, block host) (all []host) {
	for _, m := range caddyMatcher.FindAllStringSubmatch(body, maxPerSource) {
		name := regexp.QuoteMeta(m[1])
		_, directives, _ := nextBlock(regexp.MustCompile(`\b(handle|route)\s+@`+name+`\s*\{`), body)
		if upstream := submatch(regexp.MustCompile(`\breverse_proxy\s+@`+name+`\s+(\S+)`), body); upstream != "" {
			directives = "reverse_proxy " + upstream
		}
		for _, h := range caddyHosts(m[2]) {
			h.scheme = block.scheme
			h.port = block.port
			h.upstream = caddyUpstreamIn(directives)
			if directives != "" {
				all = append(all, h)
			}
		}
	}
	return all
}

// resolveCaddyImports replaces each import of a snippet or of files.
func resolveCaddyImports(text string, files map[string]string) string {
	snippets := map[string]string{}
	for _, file := range state.Keys(files) {
		for rest := files[file]; rest != ""; {
			var name, body string
			name, body, rest = nextBlock(caddySnippet, rest)
			snippets[name] = body
		}
	}
	return resolveIncludes(text, caddyImport, func(line string) string {
		arguments := strings.Fields(line)
		if len(arguments) == 0 {
			return ""
		}
		body, isSnippet := snippets[arguments[0]]
		if !isSnippet {
			body = strings.Join(includedBy(arguments[0], files), "\n")
		}
		return caddyArgument.ReplaceAllStringFunc(body, func(use string) string {
			if at, err := strconv.Atoi(submatch(caddyArgument, use)); err == nil && at < len(arguments)-1 {
				return strings.Trim(arguments[at+1], `"`)
			}
			return use
		})
	})
}
