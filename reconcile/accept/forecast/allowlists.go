package forecast

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file warns of proxies whose allow lists need the client's own address, which the routing mesh replaces. It
// recognizes the lists of nginx, Caddy and Traefik by their syntax, so it may only add a warning.

// ReasonClientHidden is the warning of a step whose allow list cannot see forwarded clients.
const ReasonClientHidden = "plan.client-hidden"

var (
	allowListLine = regexp.MustCompile(
		`(?im)(?:^|[\s;{])(?:allow|remote_ip|client_ip)[ \t]+([\da-f][\da-f.:/ \t]*)(?:[;}\r]|$)` +
			`|(?:\bsourceRange\W|\bClientIP\()((?:[\s\d.:/,"'\x60=\[-]|[a-f]+[\d:])*)`)
	commentText = regexp.MustCompile(`(?m)(^|\s)#.*`)
	ipv4Entry   = regexp.MustCompile(`\d+\.\d+\.\d+\.\d+(/\d+)?`)

	// wholeRanges are the entries that admit the same clients with and without the routing mesh.
	wholeRanges = []string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "0.0.0.0/0"}
)

// addAllowListWarnings warns in the step of each changed service that declares such a list.
func addAllowListWarnings(steps []plan.Step, r *change.Revision, files change.MountedFiles) {
	if r.View.Nodes.Len() < 2 {
		return
	}
	for i := range steps {
		s := &steps[i]
		stack := r.Rendered(s.Stack)
		if stack == nil || !s.Changes() || s.Volume != "" || stack.Service(s.Service) == nil {
			continue
		}
		spec := stack.Service(s.Service)
		proxy := ""
		switch {
		case isForwarded(spec) && hasNarrowList(r.View, settingsOf(spec, files)):
			proxy = state.ServiceKey(s.Stack, s.Service)
		case hasNarrowList(r.View, traefikLabelsOf(spec)):
			proxy = findForwardedTraefik(r)
		}
		if proxy != "" {
			s.Warnings = append(s.Warnings, plan.Reasonf(ReasonClientHidden,
				"its allow list needs the client's address, which %s does not see if another node forwards the port; "+
					"public clients then share one address, which some programs take for private", proxy).
				Advise("set `mode: host` on the ports of %s", proxy))
		}
	}
}

// isForwarded reports whether nodes without a task of the service forward one of its ports.
func isForwarded(spec *manifest.Service) bool {
	isOnMesh := func(p manifest.Port) bool {
		addr, err := netip.ParseAddr(p.HostIP)
		return p.Mode != manifest.PortModeHost && (err != nil || addr.IsUnspecified())
	}
	isServedLocally := spec.IsGlobal() || spec.Machine() != ""
	return !isServedLocally && spec.NetworkMode == "" && slices.ContainsFunc(spec.Ports, isOnMesh)
}

// findForwardedTraefik returns the key of a Traefik of the revision whose ports are forwarded, or "".
func findForwardedTraefik(r *change.Revision) string {
	isTraefik := func(c manifest.Container) bool {
		isStarted := c.Entrypoint != nil && len(*c.Entrypoint) > 0 && strings.HasSuffix((*c.Entrypoint)[0], "traefik")
		return isStarted || strings.Contains(c.Image, "traefik:") || strings.HasSuffix(c.Image, "traefik")
	}
	for i := range r.Bundle.Stacks {
		stack := r.Rendered(r.Bundle.Stacks[i].Name)
		for j := 0; stack != nil && j < len(stack.Services); j++ {
			if spec := &stack.Services[j]; isForwarded(spec) && slices.ContainsFunc(spec.Containers, isTraefik) {
				return state.ServiceKey(stack.Name, spec.Name)
			}
		}
	}
	return ""
}

// settingsOf returns the texts of the files that a service mounts from the repository.
func settingsOf(spec *manifest.Service, files change.MountedFiles) (texts []string) {
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].Mounts {
			if m.Digest == "" || files == nil {
				continue
			}
			found := files(m)
			for _, name := range state.Keys(found) {
				texts = append(texts, commentText.ReplaceAllString(found[name], "$1"))
			}
		}
	}
	return texts
}

func traefikLabelsOf(spec *manifest.Service) (texts []string) {
	add := func(labels map[string]string) {
		for _, key := range state.Keys(labels) {
			if strings.HasPrefix(key, "traefik.") {
				texts = append(texts, key+"="+labels[key])
			}
		}
	}
	add(spec.Labels)
	for i := range spec.Containers {
		add(spec.Containers[i].Labels)
	}
	return texts
}

func hasNarrowList(v *state.View, texts []string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return isNarrow(v, listedRanges(text)) })
}

// listedRanges returns the IPv4 entries of the allow lists in a text, apart from loopback addresses.
func listedRanges(text string) (ranges []netip.Prefix) {
	for _, list := range allowListLine.FindAllStringSubmatch(text, -1) {
		for _, entry := range ipv4Entry.FindAllString(list[1]+list[2], -1) {
			if !strings.Contains(entry, "/") {
				entry += "/32"
			}
			if p, err := netip.ParsePrefix(entry); err == nil && !p.Addr().IsLoopback() {
				ranges = append(ranges, p)
			}
		}
	}
	return ranges
}

// isNarrow reports whether a list tells apart clients that the mesh does not, or refuses the mesh address of a node.
func isNarrow(v *state.View, ranges []netip.Prefix) bool {
	if len(ranges) == 0 {
		return false
	}
	for _, n := range v.Nodes.All() {
		block, err := netip.ParsePrefix(n.Value.Block)
		if err == nil && !slices.ContainsFunc(ranges, block.Overlaps) {
			return true
		}
	}
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return !slices.Contains(wholeRanges, p.String()) })
}
