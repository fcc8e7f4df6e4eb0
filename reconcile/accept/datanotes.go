package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DataNote describes a plan's effect on a volume or directory.
type DataNote struct {
	Stack   string
	Name    string
	Kind    manifest.MountKind // "path" for SERVICE:PATH, where no named mount has the data
	Node    string
	Message string
	Effect  DataEffect
}

// DataEffect is the code of a [DataNote].
type DataEffect string

// The effects of a plan on data.
const (
	DataStartsEmpty DataEffect = "starts-empty"
	DataLeftBehind  DataEffect = "left-behind"
)

// StartsEmpty reports whether the note is about data that the plan creates. Daemons up to 0.3.0 send no effect.
func (n DataNote) StartsEmpty() bool {
	return n.Effect == DataStartsEmpty || n.Effect == "" && sentence.IsEmptyStart(n.Message)
}

// The messages of data notes. A note about a service that loses its data starts with NoteReplacesData.
const (
	NoteReplacesData = sentence.StartsEmpty + " instead of "
	NoteLeftBehind   = "is left behind: no service uses it"
)

// Data lists the volumes and directories that a revision would create empty or leave behind.
// Deleted ones appear as plan steps instead.
func Data(v *state.View, b *manifest.Bundle) []DataNote {
	var out []DataNote
	a := newAcceptance(v, Intake{Source: b.Source, Bundle: b}, state.Source{})
	lost, _ := a.lostVolumes(a.gone)
	for i := range b.Stacks {
		out = append(out, a.newData(&b.Stacks[i])...)
		out = append(out, a.dataLeftBehind(b.Stacks[i].Name, lost)...)
	}
	for _, name := range a.gone {
		out = append(out, a.dataLeftBehind(name, lost)...)
	}
	return out
}

// newData lists the data of a stack that starts empty: first where it takes the place of other data.
func (a *acceptance) newData(st *manifest.Stack) (out []DataNote) {
	add := func(kind manifest.MountKind, name, message string) {
		if !slices.ContainsFunc(out, func(n DataNote) bool { return n.Kind == kind && n.Name == name }) {
			out = append(out, DataNote{Stack: st.Name, Name: name, Kind: kind, Message: message, Effect: DataStartsEmpty})
		}
	}
	for _, start := range a.emptyStarts(st) {
		hasHostPath := start.Data.Kind == manifest.MountBind || start.GetsHostPath()
		if hasHostPath || start.OnlyIfNewer { // only its node knows, and then the stack is held
			continue
		}
		c := st.Service(start.Service).Main()
		kind, name := manifest.MountKind("path"), start.Service+":"+start.Target
		if m := data.MountAt(c, start.Target); m != nil && m.Source != "" {
			kind, name = m.Kind, data.VolumeName(st.Name, c.Name, 1, *m)
		}
		had := "the data in " + start.Data.Name
		if start.Pruned {
			had = "the data that pruning deleted"
		}
		add(kind, name, NoteReplacesData+had)
	}
	for i := range st.Services {
		spec := &st.Services[i]
		isIntact := func(key string) bool { return a.locator.IsIntact(st.Name, spec, key) }
		for _, m := range data.LocalMounts(st, spec) {
			isShown := m.Kind == manifest.MountVolume || m.Kind == manifest.MountData
			if isShown && !volumes.HasFoundData(a.v, st, m) &&
				!slices.ContainsFunc(a.locator.ExistingKeys(st.Name, spec, m), isIntact) {
				add(m.Kind, data.VolumeName(st.Name, "", 0, m), sentence.StartsEmpty)
			}
		}
	}
	return out
}

// dataLeftBehind lists the volumes of a stack that are in use now, and that the revision neither uses nor deletes.
func (a *acceptance) dataLeftBehind(stack string, lost []string) (out []DataNote) {
	for key, e := range a.v.Volumes.All() {
		vol := e.Value
		isShown := vol.Kind == manifest.MountVolume || vol.Kind == manifest.MountData || vol.Kind.IsWorkCopy() && !vol.Unwritten
		if vol.Stack != stack || !isShown || slices.Contains(lost, key) {
			continue
		}
		uses := func(next manifest.Stack) bool { return stackUses(&next, vol) }
		if own := a.revision.Rendered(stack); own != nil && uses(*own) { // the usual case needs no search
			continue
		}
		if !slices.ContainsFunc(a.in.Bundle.Stacks, uses) && volumes.IsUsed(a.v, vol) {
			out = append(out, DataNote{
				Stack: stack, Name: vol.Name, Kind: vol.Kind, Node: vol.Node, Message: NoteLeftBehind, Effect: DataLeftBehind,
			})
		}
	}
	return out
}
