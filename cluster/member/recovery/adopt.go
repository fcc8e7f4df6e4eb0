package recovery

import (
	"bytes"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// adoption computes the changes that bring a restored state up to a survivor's replica. The CA,
// the gossip keys, join tokens and events are not adopted.
type adoption struct {
	*survivors
	self          string
	local, remote *state.View

	items        []state.Item
	lostSecrets  []string
	skippedNodes []string
}

func adopt(local *state.View, sv *survivors, self string) *adoption {
	remote := sv.newest.view
	a := &adoption{survivors: sv, self: self, local: local, remote: remote}
	a.adoptNodes() // first, because their records decide the log format
	c, _ := remote.Clusters.Get("cluster")
	own, _ := local.Clusters.Get("cluster")
	c.Value.Roots, c.Value.OverlayKeys = own.Value.Roots, max(c.Value.OverlayKeys, own.Value.OverlayKeys)
	a.add(state.Set("cluster", c.Value))
	a.adoptAccess()
	edited := a.editedSources()
	a.adoptSecrets(edited)
	mirror(a, local.Sources, remote.Sources, edited)
	mirror(a, local.Specs, remote.Specs, nil)
	mirror(a, local.Releases, remote.Releases, nil)
	mirror(a, local.Images, remote.Images, nil)
	mirror(a, local.Stacks, remote.Stacks, nil)
	mirror(a, local.Retired, remote.Retired, nil)
	mirror(a, local.Networks, remote.Networks, nil)
	mirror(a, local.Volumes, remote.Volumes, nil)
	mirror(a, local.Services, remote.Services, nil)
	mirror(a, local.Tasks, remote.Tasks, nil)
	mirror(a, local.Reports, remote.Reports, nil)
	mirror(a, local.Records, remote.Records, nil)
	return a
}

func (a *adoption) add(c state.Change) { a.items = append(a.items, state.Item{c}) }

func (a *adoption) describe() string {
	message := "scheduling resumed with the newer state of node " + a.newest.name
	if len(a.lostSecrets) > 0 {
		message += "; these secrets changed after the backup and must be set again: " +
			strings.Join(a.lostSecrets, ", ")
	}
	if len(a.skippedNodes) > 0 {
		message += "; these nodes have this server's address block and must be reset and joined again: " +
			strings.Join(a.skippedNodes, ", ")
	}
	return message
}

// mirror makes a local table equal to a remote one, except for the keys in keep.
func mirror[T state.Object](a *adoption, local, remote state.Table[T], keep map[string]bool) {
	for key, e := range remote.All() {
		// An equal report is rewritten if it is newer, because its time is compared with reboots.
		own := local.Ref(key)
		isCurrent := own != nil && !e.At.After(own.At) && reflect.DeepEqual(own.Value, e.Value)
		if !isCurrent && !keep[key] {
			a.add(state.Set(key, e.Value))
		}
	}
	for key, e := range local.All() {
		if remote.Ref(key) == nil && !keep[key] {
			a.add(state.Delete[T](key, e.Version))
		}
	}
}

func (a *adoption) adoptNodes() {
	self, _ := a.local.Nodes.Get(a.self)
	names := map[string]bool{self.Value.Name: true}
	for id, e := range a.remote.Removed.All() {
		a.add(state.Set(id, e.Value))
		if own := a.local.Nodes.Ref(id); own != nil && id != a.self {
			a.add(state.Delete[state.Node](id, own.Version))
		}
	}
	for id, e := range a.remote.Nodes.All() {
		if id == a.self || a.local.Removed.Ref(id) != nil {
			continue
		}
		node := withUniqueName(e.Value, names)
		own, known := a.local.Nodes.Get(id)
		if !known && node.Block == self.Value.Block {
			a.skippedNodes = append(a.skippedNodes, node.Name)
			continue
		}
		if node.Gone == nil {
			node.Gone = &state.Gone{Since: a.remote.At, Incarnation: node.Incarnation, Held: true}
		}
		if gone := own.Value.Gone; gone != nil && gone.Confirmed && own.At.After(a.backupAt) {
			node.Gone = &state.Gone{Since: node.Gone.Since, Incarnation: node.Incarnation, Confirmed: true}
		}
		a.add(state.Set(id, node))
	}
}

// adoptAccess applies the creations and revocations of access tokens since the backup.
func (a *adoption) adoptAccess() {
	for id, e := range a.remote.Access.All() {
		if e.At.After(a.backupAt) {
			a.add(state.Set(id, e.Value))
		}
	}
	for id, e := range a.local.Access.All() {
		if a.remote.Access.Ref(id) == nil && !e.At.After(a.backupAt) {
			a.add(state.Delete[state.Access](id, e.Version))
		}
	}
}

// editedSources returns the sources that an operator has configured since the restore.
func (a *adoption) editedSources() map[string]bool {
	edited := map[string]bool{}
	for _, e := range a.local.Events.All() {
		isEdit := e.Value.Kind == string(api.OpSourceAdd) || e.Value.Kind == string(api.SetSource.Kind)
		if isEdit && e.At.After(a.backupAt) {
			edited[e.Value.Source] = true
		}
	}
	return edited
}

// adoptSecrets adopts the new values that this server can open. A source whose new credentials are
// lost keeps its local settings, so that old credentials never go to a new URL.
func (a *adoption) adoptSecrets(keptSources map[string]bool) {
	for key, e := range a.remote.Secrets.All() {
		secret := e.Value
		source, isCredential := strings.CutPrefix(key, sealedvalues.SourcePrefix)
		if strings.HasPrefix(key, sealedvalues.ClusterPrefix) || (isCredential && keptSources[source]) {
			continue
		}
		// A former value is stored under another key than its name.
		own, _ := a.local.Secrets.Get(key)
		current, _ := a.local.Secrets.Get(secret.Name)
		switch wrapped := a.wrappedKeys[string(secret.Sealed)]; {
		case isSameValue(own.Value, secret):
		case wrapped != nil:
			secret.Keys = map[string][]byte{a.self: wrapped}
			a.add(state.Set(key, secret))
		case isSameValue(current.Value, secret):
			a.add(state.Set(key, current.Value))
		case secret.Stack == "" && key == secret.Name: // the next sync restores those from Git
			a.lostSecrets = append(a.lostSecrets, key)
			if isCredential && a.local.Sources.Ref(source) != nil {
				keptSources[source] = true
			}
		}
	}
}

func isSameValue(a, b state.Secret) bool {
	return bytes.Equal(a.Sealed, b.Sealed) || (a.Ref != "" && a.Ref == b.Ref)
}

// markAlive returns the changes that keep the tasks of responding nodes in DNS and load balancing.
func markAlive(v *state.View, responded map[string]bool) state.Item {
	var item state.Item
	for id, e := range v.Nodes.All() {
		if responded[id] && e.Value.Gone != nil {
			e.Value.Gone = nil
			item = append(item, state.Put(id, e.Version, e.Value))
		}
	}
	return item
}

// undeployedServices yields the key and spec of each accepted service whose rollout has not begun.
func undeployedServices(v *state.View) iter.Seq2[string, string] {
	return func(yield func(key, spec string) bool) {
		for stack, e := range v.Stacks.All() {
			if e.Value.Applied == nil {
				continue
			}
			release, _ := v.Releases.Get(e.Value.Applied.Release)
			for _, name := range release.Value.Names() {
				key, spec := state.ServiceKey(stack, name), release.Value.Services[name]
				svc, _ := v.Services.Get(key)
				if spec != svc.Value.Target && spec != svc.Value.Bad && !yield(key, spec) {
					return
				}
			}
		}
	}
}

// generationGap keeps new task IDs apart from those that were created after the backup.
const generationGap = 10000

// dropOutdatedServices returns the changes that forget the services that Git has changed since the
// backup. They are then deployed directly at the new version, without starting the old one first.
func dropOutdatedServices(v *state.View) []state.Item {
	retired, _ := v.Retired.Get(state.RetiredKey)
	var items []state.Item
	for key := range undeployedServices(v) {
		svc, _ := v.Services.Get(key)
		retired.Value.Gen = max(retired.Value.Gen, svc.Value.Gen)
		item := state.Item{state.Delete[state.Service](key, svc.Version)}
		for id, task := range v.TasksOf(key) {
			report, _ := v.Reports.Get(id)
			item = append(item, state.Delete[state.Task](id, task.Version),
				state.Delete[state.Report](id, report.Version))
		}
		items = append(items, item)
	}
	if len(items) == 0 {
		return nil
	}
	retired.Value.Gen += generationGap
	return slices.Insert(items, 0, state.Item{state.Set(state.RetiredKey, retired.Value)})
}
