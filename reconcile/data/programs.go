package data

import (
	"cmp"
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file knows the settings with which common programs look for their data in another directory of the same mount.

// movedPostgresData returns the new value of PGDATA if it leaves the database in a mount behind. PostgreSQL creates an
// empty one wherever that variable points.
func movedPostgresData(old, next User, was, now *manifest.Container, m manifest.Mount) []string {
	const variable, usual = "PGDATA", "/var/lib/postgresql/data"
	from := path.Clean(cmp.Or(was.Env[variable], usual))
	to := path.Clean(cmp.Or(now.Env[variable], usual))
	wasInMount := from == m.Target || was.Env[variable] != "" && IsWithin(from, m.Target)
	if from == to || !wasInMount {
		return nil
	}
	holder := cmp.Or(MountAt(now, to), CoveringMount(now, to))
	if holder != nil && resolve(next, now.Name, *holder, to) == resolve(old, was.Name, m, from) {
		return nil
	}
	return []string{to}
}

// movedRabbitData returns the directory in which RabbitMQ would start empty, because its node gets another name.
func (l *Locator) movedRabbitData(old, next User, m manifest.Mount) []string {
	const home, nodes = "/var/lib/rabbitmq", "/var/lib/rabbitmq/mnesia"
	if m.Target != home && m.Target != nodes {
		return nil
	}
	kept, _ := state.Hostnames.Get(l.v, state.SlotKey(old.Key(), 1))
	usual := cmp.Or(kept.Value, old.Spec.Name+"-1") // a renamed service inherits it
	nodeName := func(spec *manifest.Service) string {
		name := cmp.Or(spec.Main().Env["RABBITMQ_NODENAME"], "rabbit")
		if strings.Contains(name, "@") {
			return name
		}
		return name + "@" + cmp.Or(spec.Hostname, usual)
	}
	if nodeName(old.Spec) == nodeName(next.Spec) {
		return nil
	}
	return []string{nodes + "/" + nodeName(next.Spec)}
}
