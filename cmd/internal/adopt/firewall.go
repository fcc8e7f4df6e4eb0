package adopt

import (
	"context"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var (
	administratorRule = regexp.MustCompile(`^-A (DOCKER-USER|ufw-(user|before|after)-forward) `)
	dockerBridge      = regexp.MustCompile(`^(docker0|docker\+|br-\+|br\+|br-[0-9a-f]{12})$`)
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
