package migration

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guesses which databases a new image may migrate over the network. The guess adds a checkpoint or a
// note, or leaves it to a person to put an old image back on such a database.

// databasePorts are those of PostgreSQL, MySQL, MongoDB and Redis. They identify images with other names.
var databasePorts = []string{"5432/tcp", "3306/tcp", "27017/tcp", "6379/tcp"}

// HasStarted reports whether a container of a task has ever run.
func HasStarted(v *state.View, t state.Task) bool {
	r, _ := v.Reports.Get(t.ID)
	return hasStarted(&rollout.Task{Task: t, Report: r.Value})
}

// DatabasesOf returns the keys of the databases that a service depends on or names in a variable. A database of its
// own stack that no service names counts for all that can reach it.
func DatabasesOf(v *state.View, stack string, client *manifest.Service) (keys []string) {
	if IsDatabase(v, state.ServiceKey(stack, client.Name), client) {
		return nil
	}
	for key, e := range v.Services.All() {
		server := v.ServiceSpec(e.Value.Target)
		isOwn := lookup.StackName(key) == stack
		isInReach := isOwn || len(server.Ports) > 0 || change.SharesNetwork(client, server)
		if !isInReach || !IsDatabase(v, key, server) {
			continue
		}
		var isUsed bool
		if key == state.ServiceKey(stack, server.Name) {
			isUsed = refersTo(client, stack, server, false) || mayUse(client, server) && !hasReferrer(v, stack, server)
		} else {
			isUsed = callsAcrossStacks(v, stack, client, key)
		}
		if isUsed {
			keys = append(keys, key)
		}
	}
	return keys
}

// callsAcrossStacks reports whether a service of a stack names a database of another one, and can reach it.
func callsAcrossStacks(v *state.View, stack string, client *manifest.Service, database string) bool {
	server := v.ServiceSpec(lookup.Service(v, database).Target)
	isByName := change.SharesNetwork(client, server) &&
		refersTo(client, lookup.StackName(database), server, v.Services.Has(state.ServiceKey(stack, server.Name)))
	return isByName && canSee(v, client, server) || namesPublishedPort(v, client, server)
}

// namesPublishedPort reports whether a variable of a client has a node's address with a port that a server publishes.
func namesPublishedPort(v *state.View, client, server *manifest.Service) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune(" /@=,;()?", r) }
	isPublished := func(word string) bool {
		host, port, _ := strings.Cut(word, ":")
		hasPort := slices.ContainsFunc(server.Ports, func(p manifest.Port) bool { return strconv.Itoa(int(p.Published)) == port })
		return hasPort && (discovery.IsNodeAddress(v, host) || slices.Contains(client.ExtraHosts, host+"=host-gateway"))
	}
	return len(server.Ports) > 0 && slices.ContainsFunc(client.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(state.Keys(c.Env), func(name string) bool {
			return slices.ContainsFunc(strings.FieldsFunc(c.Env[name], isSeparator), isPublished)
		})
	})
}

// OtherWriters describes the programs outside its stack that may have written to a database, or returns "". Git need not
// name them: their settings may be in a file, or they may run elsewhere.
func OtherWriters(v *state.View, database string) string {
	server := v.ServiceSpec(lookup.Service(v, database).Target)
	if !IsDatabase(v, database, server) {
		return ""
	}
	if clients := ForeignClients(v, database); len(clients) > 0 {
		return state.ListSome(clients)
	}
	var neighbors []string
	for key, e := range v.Services.All() {
		other := v.ServiceSpec(e.Value.Target)
		isForeign := lookup.StackName(key) != lookup.StackName(database)
		if isForeign && change.SharesNetwork(other, server) && canSee(v, other, server) && !data.IsPlainProxy(other) {
			neighbors = append(neighbors, key)
		}
	}
	switch {
	case len(neighbors) > 0:
		return "all that use " + database + ", which " + state.ListSome(neighbors) + " can reach"
	case len(server.Ports) > 0 && server.Ports[0].Published != 0:
		return "all that use " + database + " through port " + strconv.Itoa(int(server.Ports[0].Published))
	case len(server.Ports) > 0 || server.NetworkMode == "host":
		return "all that use " + database + " through its node"
	}
	return ""
}

// ForeignClients returns the keys of the services of other stacks that use a service as their database.
func ForeignClients(v *state.View, database string) (keys []string) {
	if !IsDatabase(v, database, v.ServiceSpec(lookup.Service(v, database).Target)) {
		return nil
	}
	for key, e := range v.Services.All() {
		stack, client := lookup.StackName(key), v.ServiceSpec(e.Value.Target)
		if stack != lookup.StackName(database) && callsAcrossStacks(v, stack, client, database) && !IsDatabase(v, key, client) {
			keys = append(keys, key)
		}
	}
	return keys
}

// MigratableDatabases returns the keys of the databases that a new image of a service may migrate.
func MigratableDatabases(v *state.View, stack string, client *manifest.Service) []string {
	if data.IsPlainProxy(client) {
		return nil
	}
	return DatabasesOf(v, stack, client)
}

var inMemoryImage = regexp.MustCompile(`redis|valkey|keydb|dragonfly`)

// KeepsDataInMemory reports whether a database is Redis, or one like it.
func KeepsDataInMemory(v *state.View, key string) bool {
	for id := range v.TasksOf(key) {
		if sockets := lookup.Report(v, id).Sockets; sockets != nil && slices.Contains(sockets.Open, "6379/tcp") {
			return true
		}
	}
	return inMemoryImage.MatchString(v.ServiceSpec(lookup.Service(v, key).Target).Main().Image)
}

// OwnDatabases returns the keys of the databases that count as the data of a service. It has none if it declares that
// two of its versions may use them.
func OwnDatabases(v *state.View, stack string, client *manifest.Service) []string {
	if !OwnsItsDatabases(v, stack, client) {
		return nil
	}
	return slices.DeleteFunc(MigratableDatabases(v, stack, client), func(key string) bool { return KeepsDataInMemory(v, key) })
}

// OwnsItsDatabases reports whether the databases that a service uses count as its data, wherever they run.
func OwnsItsDatabases(v *state.View, stack string, client *manifest.Service) bool {
	_, isPreview := state.ParentSource(lookup.Stack(v, stack).Source)
	awaitsJob := slices.ContainsFunc(client.DependsOn, func(d manifest.Dependency) bool { return d.Condition == manifest.Completed })
	isSideBySide := mayOverlap(client) || client.Update.FailureAction != "" || awaitsJob || len(images.AwaitedJobs(v, stack, client.Name)) > 0
	return !isPreview && !isSideBySide && !data.IsPlainProxy(client)
}

// mayOverlap reports whether a service declares that two of its versions may run side by side.
func mayOverlap(spec *manifest.Service) bool {
	return !data.HasOneReplica(spec) || spec.Update.StartFirst || len(spec.Canary) > 0 || spec.BlueGreen != nil
}

// SoleDatabases is [OwnDatabases] for a task that has no files of its own.
func SoleDatabases(v *state.View, t *state.Task) []string {
	spec := v.FindSpec(t.Spec)
	if spec == nil || len(ownFiles(v, t, spec)) > 0 {
		return nil
	}
	return OwnDatabases(v, t.Stack, spec)
}

// canSee reports whether a service reaches another one with which it shares a network.
func canSee(v *state.View, client, server *manifest.Service) bool {
	return change.MayShareMachine(client, server) || change.Sight(v.OverlayNetworks()).CanCall(client, server)
}

// DatabasesOfUndoneImages returns the databases of the services whose new image a rollback has taken back.
func DatabasesOfUndoneImages(v *state.View, s *state.Stack) (keys []string) {
	failed := s.Outcome.Release
	if deployment.IsUnrestored(s) {
		failed = s.History[0].Release
	}
	release, _ := v.Releases.Get(failed)
	for _, name := range release.Value.Names() {
		svc, _ := v.Services.Get(state.ServiceKey(s.Name, name))
		undone, current := v.FindSpec(release.Value.Services[name]), v.FindSpec(svc.Value.Target)
		if undone != nil && current != nil && !images.IsSameImage(v, s.Name, undone.Main(), current.Main()) {
			keys = append(keys, MigratableDatabases(v, s.Name, undone)...)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// IsDatabase reports whether a service listens on the port of a database, or has the image of one.
func IsDatabase(v *state.View, key string, spec *manifest.Service) bool {
	isDatabasePort := func(port string) bool { return slices.Contains(databasePorts, port) }
	// A new version that crashes has no ports.
	if before := lookup.Service(v, key).Baseline; before != nil && slices.ContainsFunc(before.Open, isDatabasePort) {
		return true
	}
	for id := range v.TasksOf(key) {
		if r, _ := v.Reports.Get(id); r.Value.Sockets != nil && slices.ContainsFunc(r.Value.Sockets.Open, isDatabasePort) {
			return true
		}
	}
	return len(spec.Containers) > 0 && !spec.Job() && data.RunsDatabase(spec.Main())
}

func hasReferrer(v *state.View, stack string, server *manifest.Service) bool {
	return lookup.HasService(v, stack, func(svc *state.Service) bool {
		other := v.ServiceSpec(svc.Target)
		return other.Name != server.Name && refersTo(other, stack, server, false)
	})
}

// refersTo reports whether a client names a server of a stack. isShadowed is set if the server's plain name leads to
// another service. Unlike [change.Call], it counts a name in any variable, because a missed database costs data.
func refersTo(client *manifest.Service, stack string, server *manifest.Service, isShadowed bool) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune(" /:@=,;()", r) }
	isName := func(word string) bool {
		if strings.EqualFold(word, server.Name) {
			return !isShadowed
		}
		return change.HasName(stack, server, word)
	}
	for i := range client.Containers {
		env := client.Containers[i].Env
		for _, name := range state.Keys(env) {
			parts := strings.SplitN(env[name], "://", 2) // the scheme postgres is no host
			if slices.ContainsFunc(strings.FieldsFunc(parts[len(parts)-1], isSeparator), isName) {
				return true
			}
		}
	}
	return !isShadowed && lookup.DependsOn(client.DependsOn, server.Name)
}
