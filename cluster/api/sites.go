package api

import (
	"cmp"
	"context"
	"net/netip"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The checks of sites.
var (
	CheckSites = newAction("site.check", RoleOperator, stackScope, validateSiteCheck)
	ListSites  = newEndpoint[struct{}, []SiteInfo]("GET /v1/sites", RoleViewer, stackScope,
		"List the sites of all stacks, with their links and last answers")
	ProbeSite = newEndpoint[SiteProbe, SiteProbeResult]("POST /v1/node/site-probe", roleNode, clusterScope,
		"Request a site from a task of one node, and describe its certificate")

	MetricSiteUp = newGauge("gitopsd_site_up",
		"1 if the last answer of a site worked.", "stack", "service", "site", "proxy")
	MetricSiteStatus = newGauge("gitopsd_site_status",
		"HTTP status of the last answer of a site, or 0 without one.", "stack", "service", "site", "proxy")
)

// SiteProbe is the request of [ProbeSite].
type SiteProbe struct {
	Request discovery.Request `json:"request"`
	Mode    sites.Mode        `json:"mode,omitempty"`
}

// SiteProbeResult is the response of [ProbeSite]. The answer to a handshake is "idle".
type SiteProbeResult struct {
	Answer      state.SiteAnswer   `json:"answer"`
	Certificate *sites.Certificate `json:"certificate,omitempty"`
}

// SiteCheck is the payload of [CheckSites].
type SiteCheck struct {
	// Accept first declares the failing answers of the stack's sites to be intended.
	Accept bool `json:"accept,omitempty"`
}

func validateSiteCheck(op Operation, check SiteCheck) error {
	if check.Accept {
		return requireStack(op)
	}
	return nil
}

// SiteInfo is a site, with the name of its task's node.
type SiteInfo struct {
	state.Site
	Node string `json:"node,omitempty"`
}

// sitesOf lists each site once: a request to the task behind a proxy is left out.
func sitesOf(_ context.Context, r Reader, _ struct{}) ([]SiteInfo, error) {
	v := r.backend.View()
	status, err := r.Status("")
	all := []SiteInfo{}
	for _, stack := range status.Stacks {
		for i, site := range stack.Sites {
			if isBehind := i+1 < len(stack.Sites) && stack.Sites[i+1].URL == site.URL; isBehind || site.Answer == state.AnswerErrors {
				continue
			}
			task, _ := v.Tasks.Get(site.Task)
			for _, successor := range v.TasksOf(state.ServiceKey(site.Stack, site.Service)) {
				task.Value.Node = cmp.Or(task.Value.Node, successor.Value.Node)
			}
			node, _ := v.Nodes.Get(task.Value.Node)
			site.Link = strings.Replace(site.Link, state.NodeInLink, hostOf(&node.Value), 1)
			all = append(all, SiteInfo{site, cmp.Or(node.Value.Name, stack.Node)})
		}
	}
	return all, err
}

// hostOf returns how a browser on the network of a node can name it.
func hostOf(n *state.Node) string {
	for _, text := range append([]string{n.Addr}, n.Addresses...) {
		if addr, err := netip.ParseAddr(text); err == nil && addr.Is4() {
			return text
		}
	}
	return cmp.Or(n.Hostname, n.Name, "localhost")
}
