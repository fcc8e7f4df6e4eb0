package discovery

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file reads the hosts in a Caddyfile.

// readCaddyfiles adds the hosts and the default ports in the Caddyfiles among some files.
func (p *proxyFiles) readCaddyfiles(caddyfile syntax, texts map[string]string) {
	for _, name := range namesMatching(caddyFile, texts) {
		file := caddyfile.parse(texts[name])
		if len(file) == 0 || file[0].name != "" { // it has no global options
			continue
		}
		for _, scheme := range []string{"http", "https"} {
			if port := parsePort(findFirst(file[0].block, scheme+"_port").arg(0)); port != 0 {
				p.entryPoints[scheme] = port
			}
		}
	}
	for _, h := range hostsInCaddyfiles(caddyfile, texts) {
		if h.port != 0 && h.port == p.entryPoints["http"] {
			h.scheme = "http"
		}
		p.hosts = append(p.hosts, h)
	}
}

// hostsInCaddyfiles reads the Caddyfiles among some files. They may import the other ones.
func hostsInCaddyfiles(caddyfile syntax, texts map[string]string) (all []host) {
	names := namesMatching(caddyFile, texts)
	if len(names) == 0 {
		return nil
	}
	imports := newCaddyImports(caddyfile, texts)
	resolved := map[string][]directive{}
	for _, name := range names {
		resolved[name] = imports.resolve(slices.DeleteFunc(caddyfile.parse(texts[name]), isCaddyPreamble), 0, imports.load)
		if strings.HasSuffix(name, "/Caddyfile") { // its own pattern may have matched it
			delete(imports.isIncluded, name)
		}
	}
	for _, name := range names {
		if imports.isIncluded[name] { // it may have only a part of a site
			continue
		}
		for _, site := range caddySites(resolved[name]) {
			all = append(all, hostsInCaddySite(site, maxPerSource-len(all))...)
		}
	}
	return all
}

// isCaddyPreamble reports whether a block has the global options or a snippet.
func isCaddyPreamble(d directive) bool {
	return d.name == "" || d.hasBlock && strings.HasSuffix(d.name, ")")
}

// caddySites returns the site blocks of a file. A single one needs no braces.
func caddySites(file []directive) []directive {
	isUnknown := func(d directive) bool { return d.name == unknownValue && !d.hasBlock } // a variable for more settings
	file = slices.DeleteFunc(slices.DeleteFunc(slices.Clone(file), isCaddyPreamble), isUnknown)
	if len(file) > 0 && !file[0].hasBlock {
		return []directive{{name: file[0].name, args: file[0].args, block: file[1:]}}
	}
	return slices.DeleteFunc(file, func(d directive) bool { return !d.hasBlock })
}

// anyHost matches the start of an address with a wildcard or without a host.
var anyHost = regexp.MustCompile(`^(https?://)?(?:\*[^:/]*|$|(:))`)

func hostsInCaddySite(site directive, limit int) []host {
	addresses := site.name + " " + strings.Join(site.args, " ")
	all := caddyHosts(addresses)
	list := words(addresses)
	if at := slices.IndexFunc(list, anyHost.MatchString); at >= 0 {
		for _, wildcard := range caddyHosts(anyHost.ReplaceAllString(list[at], "${1}any${2}")) {
			for _, h := range caddyHosts(strings.Join(handledHosts(site.block, nil), " ")) {
				h.scheme = wildcard.scheme
				h.port = wildcard.port
				all = append(all, h)
			}
		}
	}
	all = all[:min(len(all), limit)]
	for i := range all {
		all[i].upstream = caddyUpstream(site.block, all[i].address)
	}
	return all
}

// handledHosts returns the hosts that a block handles by name.
func handledHosts(block []directive, outer caddyMatchers) (names []string) {
	matchers := outer.with(block)
	for _, d := range block {
		if caddyOrder[d.name] == 0 || len(names) >= maxPerSource {
			continue
		}
		for _, condition := range matchers.find(d.arg(0)) {
			if condition.name == "host" {
				names = append(names, condition.args...)
			}
		}
		names = append(names, handledHosts(d.block, matchers)...)
	}
	return names
}

// caddyImports resolves the imports of snippets and files.
type caddyImports struct {
	*includer
	snippets map[string][]directive
}

func newCaddyImports(caddyfile syntax, texts map[string]string) caddyImports {
	c := caddyImports{includer: newIncluder(caddyfile, "import", texts), snippets: map[string][]directive{}}
	for _, name := range state.Keys(texts) {
		if !mayDefineSnippet(texts[name]) {
			continue
		}
		for _, d := range caddyfile.parse(texts[name]) {
			if isCaddyPreamble(d) {
				c.snippets[d.name] = d.block
			}
		}
	}
	return c
}

func (c caddyImports) load(call directive) []directive {
	body, isSnippet := c.snippets["("+call.arg(0)+")"]
	if !isSnippet {
		body = c.loadFiles(call)
	}
	return c.substitute(body, call)
}

// caddyArgument matches {args[0]} and {args.0}. Of a range such as {args[1:]}, the first argument is enough.
var caddyArgument = regexp.MustCompile(`\{args[.\[](\d*)(?::\d*)?\]?\}`)

// substitute returns a copy of an imported block with the arguments and the block of the import.
func (c caddyImports) substitute(body []directive, call directive) (out []directive) {
	for _, d := range body {
		if c.size > maxIncludedSize {
			break
		}
		if d.name == "{block}" {
			out = append(out, c.substitute(call.block, directive{})...)
			continue
		}
		copied := directive{name: c.substituteWord(d.name, call), block: c.substitute(d.block, call), hasBlock: d.hasBlock}
		for _, arg := range d.args {
			copied.args = append(copied.args, c.substituteWord(arg, call))
		}
		out = append(out, copied)
	}
	return out
}

func (c caddyImports) substituteWord(word string, call directive) string {
	const overhead = 16 // bytes for each word
	c.size += len(word) + overhead
	return caddyArgument.ReplaceAllStringFunc(word, func(use string) string {
		at, err := strconv.Atoi("0" + submatch(caddyArgument, use))
		if err != nil || at >= len(call.args)-1 || c.size > maxIncludedSize {
			return use
		}
		c.size += len(call.args[at+1])
		return call.args[at+1]
	})
}

func mayDefineSnippet(text string) bool {
	for line := range strings.Lines(plain.Text(text)) {
		if strings.HasPrefix(strings.TrimLeft(line, " \t&"), "(") {
			return true
		}
	}
	return false
}
