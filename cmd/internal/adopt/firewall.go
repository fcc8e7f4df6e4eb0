package adopt

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

var (
	administratorRule = regexp.MustCompile(`^-A (DOCKER-USER|ufw-(user|before|after)-forward) `)
	dockerBridge      = regexp.MustCompile(`^(docker0|docker\+|br-\+|br\+|br-[0-9a-f]{12})$`)
	allowingRule      = regexp.MustCompile(` -j (ACCEPT|RETURN|LOG)( |$)`)
)

// readFilterRules returns the filter table of both iptables backends. A missing program has no rules.
func readFilterRules(ctx context.Context) (rules string) {
	for _, program := range []string{"iptables-nft-save", "iptables-legacy-save"} {
		if out, err := exec.CommandContext(ctx, program).Output(); err == nil {
			rules += string(out)
		}
	}
	return rules
}

// staleRules returns the administrator's forward rules that name a Docker bridge or address. They
// do not match the traffic of tasks, except on the networks that keep their subnet.
func (h *host) staleRules(rules string, kept []string) (out []string) {
	namesDocker := func(word string) bool {
		prefix, _ := netip.ParsePrefix(word)
		for name, n := range h.networks {
			isAddress := n.Driver == "bridge" && prefix.Overlaps(n.gateway()) && !slices.Contains(kept, name)
			if isAddress || word == n.Options["com.docker.network.bridge.name"] {
				return true
			}
		}
		return dockerBridge.MatchString(word)
	}
	for rule := range strings.SplitSeq(rules, "\n") {
		if administratorRule.MatchString(rule) && slices.ContainsFunc(strings.Fields(rule), namesDocker) {
			out = append(out, rule)
		}
	}
	return out
}

// voidedRules returns those of the stale rules that may deny traffic of a project's containers.
func (h *host) voidedRules(stale []string, p *project) []string {
	namesOwnNetwork := func(word string) bool {
		return slices.ContainsFunc(p.containers, func(c container) bool {
			return slices.ContainsFunc(state.Keys(c.NetworkSettings.Networks), func(name string) bool {
				return h.networks[name].isMatchedBy(word)
			})
		})
	}
	return slices.DeleteFunc(slices.Clone(stale), func(rule string) bool {
		return allowingRule.MatchString(rule) || !slices.ContainsFunc(strings.Fields(rule), namesOwnNetwork)
	})
}

// isMatchedBy reports whether a word of a rule names the interface or an address of a bridge network.
func (n network) isMatchedBy(word string) bool {
	bridge := cmp.Or(n.Options["com.docker.network.bridge.name"], fmt.Sprintf("br-%.12s", n.ID))
	start, isWildcard := strings.CutSuffix(word, "+")
	prefix, _ := netip.ParsePrefix(word)
	isInterface := word == bridge || isWildcard && strings.HasPrefix(bridge, start)
	return n.Driver == "bridge" && (isInterface || prefix.Overlaps(n.gateway()))
}
