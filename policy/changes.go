package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/open-policy-agent/opa/v1/ast"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ChangesTo lists the settings in which the next policy differs. Comments, positions and order do not count, apart
// from the order of signature rules.
func (e *Engine) ChangesTo(next *Engine) []manifest.Change {
	return manifest.CompareSettings(encodeSettings(e.opts.Source), encodeSettings(next.opts.Source))
}

// encodeSettings returns a policy with the keys of its files. It removes each part that it has copied, and adds whatever
// remains under its Go name, so that a new field is compared by default.
func encodeSettings(src Source) []byte {
	doc := map[string]any{"registries": src.Registries, "hostPaths": src.HostPaths, "prices": src.Teams.Prices}
	addScope := func(prefix string, scope Scope) {
		for _, c := range manifest.CompareSettings(manifest.Canonical(Scope{Sets: map[string]Level{}}), manifest.Canonical(scope)) {
			if c.New != "" {
				doc[prefix+strings.ToLower(c.Path[:1])+c.Path[1:]] = json.RawMessage(c.New)
			}
		}
	}
	addScope("", src.Scope)
	for name, scope := range src.Stacks {
		addScope("stacks."+name+".", scope)
	}
	for name, limits := range src.Teams.Sources {
		doc["sources."+name] = limits
	}
	for _, x := range allExemptions(&src) {
		key := "exemptions[" + describeExemption(x) + "]"
		same, _ := doc[key].([]string)
		doc[key] = append(same, describeEnd(x)+": "+x.Reason)
	}
	for name, hash := range packageHashes(src.Modules) {
		doc["rego."+name] = hash
	}
	for i, rule := range src.Node.Signatures {
		doc[fmt.Sprintf("signatures[%d]", i)] = rule
	}
	for service, rule := range src.Node.Programs {
		doc["services."+service] = rule
	}
	if src.Node.Scan != nil {
		doc["scan"] = withoutExemptions(*src.Node.Scan)
	}
	src.Scope, src.Stacks, src.Registries, src.HostPaths = Scope{}, nil, nil, nil
	src.Exemptions, src.Modules, src.Unread = nil, nil, nil
	src.Teams.Sources, src.Teams.Prices = nil, team.Prices{}
	src.Node.Signatures, src.Node.Programs, src.Node.Scan = nil, nil, nil
	doc["other"] = src
	return manifest.Canonical(doc)
}

// allExemptions returns the exemptions from rules and from vulnerabilities.
func allExemptions(src *Source) []Exemption {
	if src.Node.Scan == nil {
		return src.Exemptions
	}
	return slices.Concat(src.Exemptions, src.Node.Scan.Exemptions)
}

func withoutExemptions(scan ScanRule) ScanRule {
	scan.Exemptions = nil
	return scan
}

// describeExemption names the scope and the rule, which identify an exemption.
func describeExemption(x Exemption) string {
	text := strings.TrimSuffix(cmp.Or(x.Stack, "all stacks")+"/"+x.Service, "/")
	if x.Source != "" {
		text += " of source " + x.Source
	}
	text += " from " + x.Rule
	if x.Path != "" {
		text += " for " + x.Path
	}
	return text
}

func describeEnd(x Exemption) string {
	if x.Until.Equal(permanent) {
		return "permanently"
	}
	return "until " + lastDay(x.Until)
}

// packageHashes identifies the code of each Rego package, whatever its comments, layout and file names.
func packageHashes(modules []Module) map[string]string {
	statements := map[string][]string{}
	for _, file := range modules {
		m, err := ast.ParseModuleWithOpts(file.Name, file.Source, ast.ParserOptions{Capabilities: capabilities()})
		if err != nil { // New has refused such a file
			continue
		}
		name := strings.Join(packagePath(m), ".")
		for _, rule := range m.Rules {
			statements[name] = append(statements[name], fmt.Sprint(m.Imports, rule))
		}
	}
	hashes := map[string]string{}
	for name, code := range statements {
		slices.Sort(code)
		hashes[name] = fmt.Sprintf("%.19s", manifest.Hash(code))
	}
	return hashes
}
