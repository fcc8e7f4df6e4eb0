package policy

import (
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxTeamsSize keeps the settings of all sources within one entry of the Raft log.
const maxTeamsSize = 128 << 10

var (
	objectName  = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]*$`)
	sharedName  = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._/-]*$`)
	hostPattern = regexp.MustCompile(`^(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)
	memorySize  = regexp.MustCompile(`(?i)^(\d{1,6}(?:\.\d+)?) ?([mgt])(?:i?b)?$`)
)

// Teams returns the limits of sources and the prices. The caller must not change them.
func (e *Engine) Teams() team.Settings { return e.opts.Source.Teams }

func (d *document) sources(n *yaml.Node) map[string]team.Limits {
	out := map[string]team.Limits{}
	for name, v := range d.pairs(n) {
		if name.Value != team.Others && !objectName.MatchString(name.Value) {
			d.fail(name, `invalid source name %q; use a name from `+"`gitopsctl source ls`"+`, or "*" for all others`,
				name.Value)
		}
		out[name.Value] = d.limits(v)
	}
	if len(manifest.Canonical(out)) > maxTeamsSize {
		d.fail(n, `sources is larger than %d bytes; use port ranges, wildcard hosts and "*"`, maxTeamsSize)
	}
	return out
}

func (d *document) limits(n *yaml.Node) (l team.Limits) {
	d.fields(n, map[string]func(*yaml.Node){
		"quota": func(n *yaml.Node) { l.Quota = d.quota(n) },
		"hosts": func(n *yaml.Node) {
			l.Hosts = d.names(n, hostPattern, `a lowercase name such as shop.example.com or "*.example.com"`)
		},
		"ports": func(n *yaml.Node) {
			l.Ports = []manifest.PortRange{}
			for _, item := range d.list(n) {
				ports, err := manifest.ParsePortRange(d.text(item))
				if err != nil {
					d.fail(item, "%v", err)
				}
				l.Ports = append(l.Ports, ports)
			}
		},
		"nodes": func(n *yaml.Node) {
			l.Nodes = []string{}
			for _, item := range d.list(n) {
				entry := d.text(item)
				if _, err := manifest.ParseConstraint(entry); err != nil && !objectName.MatchString(entry) {
					d.fail(item, "%v, or the name of a node", err)
				}
				l.Nodes = append(l.Nodes, entry)
			}
		},
		"networks": func(n *yaml.Node) { l.Networks = d.names(n, sharedName, "the network's real name") },
		"volumes":  func(n *yaml.Node) { l.Volumes = d.names(n, sharedName, "the volume's real name") },
		"secrets":  func(n *yaml.Node) { l.Secrets = d.names(n, sharedName, "a name from `gitopsctl secret ls`") },
	})
	return l
}

func (d *document) names(n *yaml.Node, valid *regexp.Regexp, hint string) []string {
	out := []string{}
	for _, item := range d.list(n) {
		name := d.text(item)
		if !valid.MatchString(name) {
			d.fail(item, "invalid name %q; use %s", name, hint)
		}
		out = append(out, name)
	}
	return out
}

// quota rejects zero, which a reader would take for "nothing" and [manifest.Quota] for "no limit".
func (d *document) quota(n *yaml.Node) (q manifest.Quota) {
	check := func(n *yaml.Node, ok bool, example string) {
		if !ok {
			d.fail(n, "invalid quota %q; use a positive amount such as %s, or omit it for no limit", n.Value, example)
		}
	}
	d.fields(n, map[string]func(*yaml.Node){
		"tasks": func(n *yaml.Node) {
			var err error
			q.Tasks, err = strconv.Atoi(d.text(n))
			check(n, err == nil && q.Tasks > 0, "20")
		},
		"cpus": func(n *yaml.Node) {
			var err error
			q.CPU, err = manifest.ParseCPU(d.text(n))
			check(n, err == nil && q.CPU > 0, "2.5")
		},
		"memory": func(n *yaml.Node) {
			if m := memorySize.FindStringSubmatch(d.text(n)); m != nil {
				amount, _ := strconv.ParseFloat(m[1], 64) // the pattern admits only numbers
				unit := int64(1) << (20 + 10*strings.Index("mgt", strings.ToLower(m[2])))
				q.Memory = manifest.Bytes(amount * float64(unit))
			}
			check(n, q.Memory > 0, "512M or 4GiB")
		},
	})
	return q
}

func (d *document) prices(n *yaml.Node) (p team.Prices) {
	price := func(into *float64) func(*yaml.Node) {
		return func(n *yaml.Node) {
			value, err := strconv.ParseFloat(d.text(n), 64)
			if isInRange := value >= 0 && value <= 1e9; err != nil || !isInRange {
				d.fail(n, "invalid price %q; use a number from 0 to 1000000000, such as 4.5", n.Value)
			}
			*into = value
		}
	}
	d.fields(n, map[string]func(*yaml.Node){
		"currency": func(n *yaml.Node) {
			if p.Currency = d.text(n); len(p.Currency) > 16 {
				d.fail(n, "the currency is longer than 16 bytes; use a code such as EUR")
			}
		},
		"cpu": price(&p.CPU), "memory": price(&p.Memory), "disk": price(&p.Disk),
	})
	return p
}
