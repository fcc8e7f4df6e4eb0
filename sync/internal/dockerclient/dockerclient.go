// Package dockerclient recognizes well-known programs that use the Docker API, by their image or their labels, and
// knows what each needs from gitopsd or what replaces it.
package dockerclient

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// RuleUnreadLabels is the rule of the notices about labels that no program can read.
	RuleUnreadLabels = "labels-unread"
	// ruleProxyLabels marks the notices that a proxy in any stack resolves. [DropProxyNotices] replaces it.
	ruleProxyLabels = RuleUnreadLabels + "/proxy"

	noProxyHint    = "no service of this source mounts /var/run/docker.sock; add the proxy to this source"
	useImageUpdate = "use imageUpdates in gitops.yaml, or `gitopsctl refresh`"
	useWebUI       = "use gitopsd's web UI or gitopsctl"
	useEngine      = "give it an engine of its own, or the node's; `gitopsctl init` proposes both"
	useSchedule    = "use x-gitops: schedule"
)

// client is what a known program needs from the Docker API.
type client struct {
	grant   string // the value of dockerAPI in policy.yaml; empty if no grant is enough
	instead string // gitopsd's equivalent
	images  string // prefixes of its image's name, or its namespace
}

var clients = []client{
	{"", useImageUpdate, "watchtower shepherd ouroboros"},
	{"", useWebUI, "portainer dockge swarmpit komodo yacht dockhand"},
	{"", "gitopsd deploys from Git itself", "doco-cd swarm-cd harbormaster"},
	{"", useSchedule, "swarm-cronjob"},
	{"", "gitopsd removes unused images by itself", "docker-gc docker-cleanup"},
	{"", useEngine, "act_runner gitlab-runner drone-runner woodpecker-agent jenkins forgejo-runner github-runner " +
		"actions-runner buildkite teamcity-agent jupyterhub pterodactyl runner"},
	{"control", "gitopsd also restarts unhealthy tasks by itself", "autoheal deunhealth"},
	{"control", "or " + useSchedule, "ofelia chadburn deck-chores"},
	{"control", "or use x-gitops: backup", "docker-volume-backup nautical-backup"},
	{"", "routes get their own certificates; run `gitopsctl init --routes`", "acme-companion letsencrypt-nginx-proxy-companion"},
	{"control", "", "traefik-certs-dumper"},
	{"logs", "", "dozzle promtail logspout alloy vector filebeat crowdsec beszel-agent"},
	{"read", "", "traefik caddy nginx-proxy docker-gen prometheus cadvisor homepage glances netdata telegraf " +
		"uptime-kuma diun beszel docker-socket-proxy socket-proxy dashdot flame homarr"},
}

func find(image string) (name string, known client) {
	for _, client := range clients {
		for name := range strings.FieldsSeq(client.images) {
			if strings.HasPrefix(path.Base(image), name) || path.Base(path.Dir(image)) == name {
				return name, client
			}
		}
	}
	return "", client{}
}

// Grant returns the `dockerAPI` setting that a known program needs: read, logs or control. It
// returns "" for other images.
func Grant(image string) string {
	_, client := find(image)
	return client.grant
}

// IsImageUpdater reports whether imageUpdates replaces the program in an image, such as Watchtower.
func IsImageUpdater(image string) bool {
	_, client := find(image)
	return client.instead == useImageUpdate
}

// Alternative returns what replaces a known program that must write to the Docker API, or "". isCreator reports
// whether it needs a container engine.
func Alternative(image string) (instead string, isCreator bool) {
	if _, client := find(image); client.grant == "" {
		return client.instead, client.instead == useEngine
	}
	return "", false
}

// labelReaders are programs that read labels through the Docker API, by the prefix of the labels.
var labelReaders = []struct{ prefix, who, rule, hint string }{
	{"traefik.", "traefik", ruleProxyLabels, noProxyHint},
	{"caddy", "caddy", ruleProxyLabels, noProxyHint},
	{"swarm.cronjob.", "swarm-cronjob", RuleUnreadLabels, "the Docker API is read-only; " + useSchedule},
	{"ofelia.", "ofelia", RuleUnreadLabels, "the Docker API is read-only; " + useSchedule},
	{"com.centurylinklabs.watchtower.", "watchtower", RuleUnreadLabels,
		"the Docker API is read-only; " + useImageUpdate},
}

// engineSockets are the APIs of other container engines, which gitopsd does not offer.
var engineSockets = []string{"containerd.sock", "podman.sock", "crio.sock"}

// IsEngineSocket reports whether a host path is the socket of another container engine.
func IsEngineSocket(name string) bool { return slices.Contains(engineSockets, path.Base(name)) }

// Notice is a message about a service, without its position.
type Notice struct{ Rule, Message string }

// SocketNotice describes what the program in an image lacks when it mounts docker.sock. It reports false if the
// program needs only read access.
func SocketNotice(image string) (Notice, bool) {
	switch name, client := find(image); {
	case name == "":
		return Notice{
			Rule: "docker-api-grant",
			Message: "docker.sock is gitopsd's Docker API, which creates no containers; " +
				"logs need `dockerAPI: logs` in the policy source, and stop, kill and exec `dockerAPI: control`",
		}, true
	case client.grant == "":
		message := name + " must write to the Docker API, which is read-only here; " + client.instead
		return Notice{Rule: "docker-api-read-only", Message: message}, true
	case client.grant != "read":
		message := name + " needs `dockerAPI: " + client.grant + "` for this stack in the policy source; " + client.instead
		return Notice{Rule: "docker-api-grant", Message: strings.TrimSuffix(message, "; ")}, true
	}
	return Notice{}, false
}

// CheckLabels calls report for each known program that the labels configure but that cannot read them. Container
// labels take precedence over service labels. hasRoutes means that routes replace the labels of a proxy.
func CheckLabels(container, service map[string]string, hasRoutes bool, report func(n Notice, isOnContainer bool)) {
	for _, r := range labelReaders {
		isOnContainer, isReplaced := isEnabledBy(container, r.prefix), hasRoutes && r.rule == ruleProxyLabels
		if (isOnContainer || isEnabledBy(service, r.prefix)) && !isReplaced {
			report(Notice{r.rule, r.who + " labels have no effect, because " + r.hint}, isOnContainer)
		}
	}
}

// isEnabledBy reports whether labels configure a program, rather than opting out of it.
func isEnabledBy(labels map[string]string, prefix string) bool {
	if enabled, err := strconv.ParseBool(labels[prefix+"enable"]); err == nil && !enabled {
		return false
	}
	for name := range labels {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// DropProxyNotices removes the notices about unread proxy labels if a service can read them.
func DropProxyNotices(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem {
	isProxyNotice := func(p manifest.Problem) bool { return p.Rule == ruleProxyLabels }
	if slices.ContainsFunc(problems, isProxyNotice) && b.UsesDockerAPI() {
		return slices.DeleteFunc(slices.Clone(problems), isProxyNotice)
	}
	return withPublicRules(problems)
}

// withPublicRules returns a copy of the problems with ruleProxyLabels replaced.
func withPublicRules(problems []manifest.Problem) []manifest.Problem {
	problems = slices.Clone(problems)
	for i := range problems {
		if problems[i].Rule == ruleProxyLabels {
			problems[i].Rule = RuleUnreadLabels
		}
	}
	return problems
}
