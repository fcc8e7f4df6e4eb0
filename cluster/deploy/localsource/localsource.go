// Package localsource reports the sources whose directory only some servers have. Only the leader fetches, so such a
// source stops when another server is elected. The leadership does not follow a source by itself, because two sources
// on different servers would make it flap.
package localsource

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	askTimeout = 5 * time.Second
	// surveyPause spares the servers a request after each change of a source or node.
	surveyPause = 5 * time.Second
)

// surveys has the sources whose directory a server lacks, by name.
const surveys state.Records[survey] = "source-survey"

func init() { state.Declare(surveys) }

// survey has the sorted names of the servers with and without a source's directory.
type survey struct {
	With    []string `json:"with,omitempty"`
	Without []string `json:"without,omitempty"`
}

// New returns the feature.
func New(host feature.Host) feature.Feature {
	run := func(ctx context.Context, l control.Leader) error {
		work := periodic.Work{
			Name: "local-sources", Interval: periodic.Sweep, Pause: surveyPause, Log: l, WakesOn: periodic.Tables("sources", "nodes"),
		}
		work.Do(ctx, func(v *state.View) {
			_ = control.ProposeAll(ctx, l, "sources", findChanges(ctx, host, v)) // the next pass repeats them
		})
		return nil
	}
	return feature.Feature{Controllers: []control.Controller{control.OnLeader("local-sources", run)}, Notices: notices}
}

func findChanges(ctx context.Context, host feature.Host, v *state.View) (items []state.Item) {
	for name, e := range surveys.All(v) {
		if !v.Sources.Has(name) {
			items = append(items, state.Item{surveys.Delete(name, e.Version)})
		}
	}
	for name, src := range v.Sources.All() {
		e, isStored := surveys.Get(v, name)
		switch now := askServers(ctx, host, dirOf(&src.Value), e.Value); {
		case len(now.Without) == 0 && isStored:
			items = append(items, state.Item{surveys.Delete(name, e.Version)})
		case len(now.Without) > 0 && !surveys.Has(v, name, now):
			items = append(items, state.Item{surveys.Put(name, e.Version, now)})
		}
	}
	return items
}

func notices(v *state.View) (all []api.Notice) {
	for name, e := range surveys.All(v) {
		if src, _ := v.Sources.Get(name); dirOf(&src.Value) != "" {
			why := state.Reason{ID: catalog.SourceLocal, Message: "source " + name + ": " + e.Value.describe(dirOf(&src.Value))}
			all = append(all, api.Notice{Reason: why, Severity: api.SeverityInfo, Action: adviseURL(name)})
		}
	}
	return all
}

// dirOf returns the directory of a local source, or "". A preview shares the URL of its source.
func dirOf(src *state.Source) string {
	switch u, err := url.Parse(src.URL); {
	case api.IsPreviewSource(src.Name):
	case strings.HasPrefix(src.URL, "/"):
		return src.URL
	case err == nil && u.Scheme == "file":
		return u.Path
	}
	return ""
}

func serversOf(v *state.View) (ids []string) {
	for id, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			ids = append(ids, id)
		}
	}
	return ids
}

// askServers finds out which of several servers have a directory. One that does not answer keeps its last result.
func askServers(ctx context.Context, host feature.Host, dir string, last survey) (now survey) {
	v := host.View()
	servers := serversOf(v)
	if dir == "" || len(servers) < 2 {
		return now
	}
	look := state.HostLook{}
	for _, id := range servers {
		if !nodes.IsLost(v, id) {
			look.Set(id, dir, state.NoAnswer)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answers := disklook.AskHosts(ctx, host)(look)
	for _, id := range servers {
		found, name := answers[id][dir], v.NodeName(id)
		isEmpty := found == state.FoundNothing || found == state.FoundGone
		switch {
		case found == state.FoundFiles, !isEmpty && slices.Contains(last.With, name):
			now.With = append(now.With, name)
		case isEmpty, slices.Contains(last.Without, name):
			now.Without = append(now.Without, name)
		}
	}
	slices.Sort(now.With)
	slices.Sort(now.Without)
	return now
}

func (s survey) describe(dir string) string {
	return dir + " is not on every server, so nothing is fetched while the leader is " + strings.Join(s.Without, " or ")
}

func adviseURL(source string) string {
	return "use a URL that every server can reach: `gitopsctl source set " + source + " --url URL`"
}

// Warn returns the warnings about new settings of a source, as a message suffix.
func Warn(ctx context.Context, host feature.Host, src *state.Source) (warnings string) {
	dir := dirOf(src)
	if dir == "" {
		return ""
	}
	if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil && src.Branch+src.Tag+src.TagRange == "" {
		warnings += "; warning: without --branch, it deploys whatever is checked out"
	}
	if found := askServers(ctx, host, dir, survey{}); len(found.Without) > 0 {
		warnings += "; warning: " + found.describe(dir)
	}
	return warnings
}

// Explain returns the error of a fetch on the leader, or one with the remedies if the leader lacks the directory.
func Explain(v *state.View, leader string, src *state.Source, cause error) error {
	dir := dirOf(src)
	if cause == nil || dir == "" || len(serversOf(v)) < 2 {
		return cause
	}
	if entries, err := os.ReadDir(dir); len(entries) > 0 || os.IsPermission(err) {
		return cause
	}
	lead := "`gitopsctl node lead NODE` for a server that has it"
	if e, _ := surveys.Get(v, src.Name); len(e.Value.With) > 0 && e.Value.With[0] != v.NodeName(leader) {
		lead = "`gitopsctl node lead " + e.Value.With[0] + "`"
	}
	return fmt.Errorf("the leader, %s, has no repository at %s; run %s, or %s", v.NodeName(leader), dir, lead, adviseURL(src.Name))
}
