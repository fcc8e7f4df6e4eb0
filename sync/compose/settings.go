package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const settingsFile = "gitops.yaml"

// settings are what gitops.yaml, at the top of the source's path, may hold. The doc tags become the descriptions of the JSON schema.
type settings struct {
	Stacks   []stackEntry            `yaml:"stacks" doc:"Stacks that discovery does not find, and settings for those that it finds."`
	Discover *bool                   `yaml:"discover" doc:"Whether each directory with a Compose file is a stack. With false, only the listed stacks exist. Default true."`
	Exclude  []string                `yaml:"exclude" doc:"Directories to skip and unused Compose files not to report, as patterns relative to this file: old, */examples, **/test."`
	Vars     map[string]scalar       `yaml:"vars" doc:"Variables for all stacks. They override .env."`
	Profiles []string                `yaml:"profiles" doc:"Compose profiles to enable."`
	Clusters map[string]clusterEntry `yaml:"clusters" doc:"Overrides by cluster name."`
	Prune    pruneEntry              `yaml:"prune" doc:"Removal of stacks and services that are no longer in Git."`
	Defaults defaultsEntry           `yaml:"defaults" doc:"Resource limits for containers that set none."`
	Policy   string                  `yaml:"policy" enum:"enforce warn off" doc:"Default policy level. It can only be stricter than the operator's level."`
	// Placement and Rebalance are for services that do not say.
	Placement string `yaml:"placement" enum:"spread binpack" doc:"Default placement: spread tasks over nodes, or fill one node at a time. Default spread."`
	Rebalance *bool  `yaml:"rebalance" doc:"Move running tasks when they are spread unevenly, as after a node joins. Default false."`
	DataRoot  string `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data. Each stack gets a subdirectory."`

	Windows      []*windowEntry `yaml:"windows" doc:"Default sync windows: when changes may start."`
	ChangeBudget int            `yaml:"changeBudget" min:"1" max:"100" doc:"Percentage of services that one revision may change without approval. Default 100."`

	StrictVariables bool `yaml:"strictVariables" doc:"Fail a stack that uses an unset variable without a default. Default false."`

	ImageUpdates []imageUpdateEntry `yaml:"imageUpdates" doc:"Images that the agent keeps up to date in Git."`
	Promotions   []promotionEntry   `yaml:"promotions" doc:"Pull requests that pin a healthy stack's digests elsewhere."`

	file  string
	lines *yaml.Node
}

// stackEntry is one stack of gitops.yaml.
type stackEntry struct {
	Name      string                  `yaml:"name" doc:"Stack name. Without path and files, the entry configures the discovered stack of this name."`
	Path      string                  `yaml:"path" doc:"Stack directory, relative to gitops.yaml."`
	Files     []string                `yaml:"files" doc:"Compose files in merge order, relative to path."`
	Clusters  map[string]stackCluster `yaml:"clusters" doc:"Overrides by cluster name."`
	Vars      map[string]scalar       `yaml:"vars" doc:"Variables for this stack. They override the top-level and cluster variables."`
	Profiles  []string                `yaml:"profiles" doc:"Compose profiles to enable."`
	DependsOn []string                `yaml:"dependsOn" doc:"Stacks that must be Ready first."`
	Wave      int                     `yaml:"wave" min:"-1000" max:"1000" doc:"Stacks in a lower wave must be Ready first. Default 0."`
	Suspend   bool                    `yaml:"suspend" doc:"Stop applying new revisions. Running tasks are still healed."`
	Prune     *bool                   `yaml:"prune" doc:"Remove services that are no longer in Git. Default true."`
	Volumes   *bool                   `yaml:"pruneVolumes" doc:"Delete volumes and their data when pruning. Default: prune.volumes in gitops.yaml."`
	Drift     string                  `yaml:"drift" enum:"heal report" doc:"Correct drift or only report it. Default heal."`
	Ignore    []string                `yaml:"ignoreDrift" doc:"Fields whose drift is ignored, such as web.resources.memory."`
	Policy    string                  `yaml:"policy" enum:"enforce warn off" doc:"Policy level. It can only be stricter than the operator's level."`
	DataRoot  string                  `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data."`
	Rollback  string                  `yaml:"rollback" enum:"service stack" doc:"With stack, one failed service rolls back the whole stack. Default service."`
	Quota     *quotaEntry             `yaml:"quota" doc:"Limits for all tasks together. Tasks beyond the quota are not created."`
	Approval  string                  `yaml:"approval" enum:"required" doc:"Require approval for each change."`
	Windows   []*windowEntry          `yaml:"windows" doc:"Sync windows: when changes may start. They replace the default windows."`
	Hooks     *hooksEntry             `yaml:"hooks" doc:"Jobs that run once for each release of the stack."`
	Rollout   *rolloutExtension       `yaml:"rollout" doc:"Default rollout for services that define none."`

	EnvFiles        []string `yaml:"envFiles" doc:"Env files for interpolation instead of .env, relative to the stack's directory. Later files win."`
	StrictVariables *bool    `yaml:"strictVariables" doc:"Fail the stack if it uses an unset variable without a default. Default: the top-level value."`
	KeepEncrypted   bool     `yaml:"keepEncrypted" doc:"Mount SOPS files without decrypting them, for programs that have their own key. Default false."`
}

// hooksEntry names services that are jobs.
type hooksEntry struct {
	PreDeploy  string `yaml:"preDeploy" doc:"Job that must complete before other services change."`
	PostDeploy string `yaml:"postDeploy" doc:"Job that runs after all services are up. The revision is deployed when it completes."`
	OnFailure  string `yaml:"onFailure" doc:"Job that runs when the revision fails."`
}

// windowEntry is a sync window. What began goes on when it closes.
type windowEntry struct {
	Allow    string `yaml:"allow" doc:"Cron expression that opens a window. Changes start only in such windows."`
	Deny     string `yaml:"deny" doc:"Cron expression that opens a window in which no change starts."`
	For      string `yaml:"for" doc:"Length of the window, such as 2h."`
	TimeZone string `yaml:"timezone" doc:"Time zone, such as Europe/Berlin. Default UTC."`
}

// maxWindow is the longest window.
const maxWindow = 366 * 24 * time.Hour

// windows are those entries in the manifest's form. The error says what to write.
func windows(entries []*windowEntry) ([]manifest.Window, error) {
	var out []manifest.Window
	for i, e := range entries {
		if e == nil || (e.Allow == "") == (e.Deny == "") {
			return nil, fmt.Errorf("windows[%d] needs exactly one of allow and deny, with a cron expression", i)
		}
		w := manifest.Window{Deny: e.Deny != "", Cron: e.Allow + e.Deny, TimeZone: e.TimeZone}
		if err := cron.Check(w.Cron, w.TimeZone); err != nil {
			return nil, fmt.Errorf("windows[%d]: %w", i, err)
		}
		open, err := time.ParseDuration(e.For)
		if err != nil || open < time.Minute || open > maxWindow {
			return nil, fmt.Errorf("windows[%d].for is %q; use a duration from 1m to %dh, such as 2h",
				i, e.For, maxWindow/time.Hour)
		}
		w.For = manifest.Duration(open)
		out = append(out, w)
	}
	st := manifest.Stack{Windows: out}
	if st.Opens(&cron.Calendar{}, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, errors.New("windows never allow a change; shorten the deny windows")
	}
	return out, nil
}

// quotaEntry bounds a stack. What is left out is not bounded.
type quotaEntry struct {
	Tasks  int    `yaml:"tasks" min:"1" max:"100000" doc:"Number of tasks."`
	CPUs   scalar `yaml:"cpus" doc:"Total reserved CPUs, such as 4 or 0.5."`
	Memory string `yaml:"memory" doc:"Total reserved memory, such as 8g."`
}

// read is the quota in the manifest's form. The error says what to write.
func (q *quotaEntry) read() (manifest.Quota, error) {
	if q == nil {
		return manifest.Quota{}, nil
	}
	out := manifest.Quota{Tasks: q.Tasks}
	var err error
	if out.Memory, err = parseBytes(q.Memory); err != nil {
		return out, fmt.Errorf("quota.memory: %w", err)
	}
	if q.CPUs != "" {
		if out.CPU, err = manifest.ParseCPU(string(q.CPUs)); err != nil || out.CPU <= 0 {
			return out, fmt.Errorf("quota.cpus is %q; use a number of CPUs such as 4 or 0.5", q.CPUs)
		}
	}
	return out, nil
}

// stackCluster is what differs for one stack in one cluster.
type stackCluster struct {
	Files    []string          `yaml:"files" doc:"Override files, merged after the others, relative to the stack's directory."`
	Vars     map[string]scalar `yaml:"vars" doc:"Variables that override all others in this file."`
	Profiles []string          `yaml:"profiles" doc:"Additional Compose profiles to enable."`
	Suspend  *bool             `yaml:"suspend" doc:"Stop applying new revisions in this cluster."`
}

// clusterEntry is what differs for all stacks in one cluster.
type clusterEntry struct {
	Vars     map[string]scalar `yaml:"vars" doc:"Variables for all stacks in this cluster."`
	Profiles []string          `yaml:"profiles" doc:"Additional Compose profiles to enable."`
	// Placement and Rebalance win over those of the source.
	Placement string `yaml:"placement" enum:"spread binpack" doc:"How tasks are placed in this cluster."`
	Rebalance *bool  `yaml:"rebalance" doc:"Whether running tasks move in this cluster when they are spread unevenly."`
}

type pruneEntry struct {
	Enabled *bool `yaml:"enabled" doc:"Whether to prune. Default true."`
	Budget  int   `yaml:"budget" min:"1" max:"100" doc:"Percentage of stacks, services or volumes that one revision may remove without approval. Default 50."`
	Volumes bool  `yaml:"volumes" doc:"Delete volumes and their data when pruning. Default false."`
}

type defaultsEntry struct {
	Memory string `yaml:"memory" doc:"Memory limit, such as 256m."`
	CPUs   scalar `yaml:"cpus" doc:"CPU limit, such as 0.5."`
	Pids   int64  `yaml:"pids" min:"1" max:"4194304" doc:"Maximum number of processes and threads."`
}

// scalar is a text, a number or a truth value of YAML, kept as it is written.
type scalar string

// UnmarshalYAML takes any plain value.
func (s *scalar) UnmarshalYAML(n *yaml.Node) error {
	n = target(n)
	if n.Kind != yaml.ScalarNode {
		return errors.New("must be a single value")
	}
	*s = ""
	if !isNull(n) {
		*s = scalar(n.Value)
	}
	return nil
}

// readSettings reads gitops.yaml, if there is one. What is wrong with it is recorded; the error is a tree that can't be read.
func (l *loading) readSettings() error {
	file := path.Join(l.base, settingsFile)
	if other := strings.TrimSuffix(file, ".yaml") + ".yml"; !l.absent(other) {
		l.problems = append(l.problems, manifest.Problem{Severity: manifest.Notice, Rule: "settings", File: other,
			Message: fmt.Sprintf("this file is ignored; rename it to %s if it configures gitopsd", settingsFile)})
	}
	data, err := l.tree.read(file)
	if l.opts.Settings != nil {
		data, err = l.opts.Settings, nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		l.fail(0, "settings", err.Error())
		return nil
	}
	root, f := parseYAML(data)
	if f != nil {
		l.fail(f.line, f.rule, f.msg)
		return nil
	}
	if root == nil {
		return nil
	}
	s := &settings{file: file, lines: root}
	faults := strict(root, reflect.TypeOf(*s), "")
	if len(faults) == 0 {
		if err := root.Decode(s); err != nil {
			faults = append(faults, yamlFault(err, data))
		}
		faults = append(faults, s.check()...)
		faults = append(faults, s.checkAutomation()...)
	}
	for _, f := range faults {
		l.fail(f.line, f.rule, f.msg)
	}
	if len(faults) == 0 {
		l.settings = s
	}
	return nil
}

func (l *loading) absent(file string) bool {
	_, err := l.tree.stat(file)
	return errors.Is(err, fs.ErrNotExist)
}

// strict compares a document with a type: unknown keys, wrong kinds of values and values outside of an enumeration are faults.
func strict(n *yaml.Node, t reflect.Type, at string) []*fault {
	n = target(n)
	if isNull(n) {
		return nil
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	wrong := func(want string) []*fault {
		return []*fault{faultf(n.Line, "settings-type", "%s must be %s", orTop(at), want).at(at)}
	}
	switch t.Kind() {
	case reflect.Struct:
		if t == reflect.TypeFor[statefulExtension]() && n.Kind != yaml.MappingNode {
			if n.ShortTag() == "!!bool" {
				return nil
			}
			return wrong("true or false, or a mapping such as {partition: 2}")
		}
		if n.Kind != yaml.MappingNode {
			return wrong("a mapping")
		}
		return strictStruct(n, t, at)
	case reflect.Map:
		if n.Kind != yaml.MappingNode {
			return wrong("a mapping")
		}
		var out []*fault
		for i := 0; i+1 < len(n.Content); i += 2 {
			out = append(out, strict(n.Content[i+1], t.Elem(), join(at, n.Content[i].Value))...)
		}
		return out
	case reflect.Slice:
		if n.Kind != yaml.SequenceNode {
			return wrong("a list")
		}
		var out []*fault
		for i, e := range n.Content {
			out = append(out, strict(e, t.Elem(), fmt.Sprintf("%s[%d]", at, i))...)
		}
		return out
	case reflect.Bool:
		if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!bool" {
			return wrong("true or false")
		}
	case reflect.Int, reflect.Int64:
		if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!int" {
			return wrong("an integer")
		}
	default:
		if n.Kind != yaml.ScalarNode {
			return wrong("a string")
		}
	}
	return nil
}

func orTop(at string) string {
	if at == "" {
		return "the file"
	}
	return at
}

func join(at, key string) string {
	if at == "" {
		return key
	}
	return at + "." + key
}

func strictStruct(n *yaml.Node, t reflect.Type, at string) []*fault {
	fields := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(t) {
		if key := f.Tag.Get("yaml"); f.IsExported() && !f.Anonymous && key != "-" {
			fields[key] = f
		}
	}
	var out []*fault
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], target(n.Content[i+1])
		if key.ShortTag() == "!!merge" {
			out = append(out, faultf(key.Line, "settings-key",
				"merge keys (<<) are not supported in %s; repeat the keys instead", settingsFile))
			continue
		}
		f, ok := fields[key.Value]
		if !ok {
			if strings.HasPrefix(key.Value, "x-") {
				continue
			}
			out = append(out, faultf(key.Line, "settings-key", "unknown key %s; %s",
				join(at, key.Value), suggest(key.Value, slices.Sorted(maps.Keys(fields)))).at(join(at, key.Value)))
			continue
		}
		faults := strict(value, f.Type, join(at, key.Value))
		if len(faults) == 0 && !isNull(value) {
			faults = bounds(value, f, join(at, key.Value))
		}
		out = append(out, faults...)
	}
	return out
}

// bounds checks a value against the enum, min and max tags of its field.
func bounds(n *yaml.Node, f reflect.StructField, at string) []*fault {
	if enum := strings.Fields(f.Tag.Get("enum")); len(enum) > 0 && !slices.Contains(enum, n.Value) {
		return []*fault{faultf(n.Line, "settings-value",
			"%s is %q; use one of %s", at, n.Value, strings.Join(enum, ", ")).at(at)}
	}
	low, err1 := strconv.ParseInt(f.Tag.Get("min"), 10, 64)
	high, err2 := strconv.ParseInt(f.Tag.Get("max"), 10, 64)
	if err1 == nil && err2 == nil {
		if v, err := strconv.ParseInt(n.Value, 0, 64); err != nil || v < low || v > high {
			return []*fault{faultf(n.Line, "settings-value",
				"%s is %s; use a number from %d to %d", at, n.Value, low, high).at(at)}
		}
	}
	return nil
}

// maxSuggestions is the longest list of keys that a message includes. Only a Compose service has more.
const maxSuggestions = 40

// suggest says what an unknown key may have been meant to be.
func suggest(key string, known []string) string {
	if best := nearest(key, known); best != "" {
		return fmt.Sprintf("did you mean %s?", best)
	}
	if len(known) > maxSuggestions {
		return "see docs/reference/compose-keys.md"
	}
	return "expected one of: " + strings.Join(known, ", ")
}

// nearest is the known word that a key is a slip of the pen away from; empty when there is none.
func nearest(key string, known []string) string {
	best, distance := "", 3
	for _, k := range known {
		if len(key) >= len(k)+distance {
			continue
		}
		if d := edits(strings.ToLower(key), strings.ToLower(k)); d < distance {
			best, distance = k, d
		}
	}
	return best
}

// edits is the Levenshtein distance.
func edits(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		diagonal := row[0]
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := diagonal
			if a[i-1] != b[j-1] {
				cost++
			}
			diagonal = row[j]
			row[j] = min(cost, row[j]+1, row[j-1]+1)
		}
	}
	return row[len(b)]
}

// check finds what no single value shows.
func (s *settings) check() []*fault {
	var out []*fault
	names := map[string]int{}
	for i, e := range s.Stacks {
		line := s.line("stacks", i)
		if e.Name == "" && e.Path == "" && len(e.Files) == 0 {
			out = append(out,
				faultf(line, "settings-value", "stacks[%d] does not identify a stack; set name, path or files", i))
			continue
		}
		if e.Name != "" {
			if normalName(e.Name) != e.Name {
				out = append(out, faultf(line, "settings-value",
					"invalid stack name %q; use lowercase letters, digits, - and _, starting with a letter or digit",
					e.Name))
			}
			if first, twice := names[e.Name]; twice {
				out = append(out,
					faultf(line, "settings-value",
						"duplicate stack %s, first listed on line %d; merge the entries", e.Name, first))
			}
			names[e.Name] = line
		}
		out = append(out, s.checkDataRoot(e.DataRoot, line)...)
		if _, err := e.Quota.read(); err != nil {
			out = append(out, faultf(line, "settings-value", "stacks[%d].%v", i, err))
		}
		if _, err := windows(e.Windows); err != nil {
			out = append(out, faultf(line, "settings-value", "stacks[%d].%v", i, err))
		}
	}
	if _, err := windows(s.Windows); err != nil {
		out = append(out, faultf(s.line("windows", -1), "settings-value", "%v", err))
	}
	out = append(out, s.checkDataRoot(s.DataRoot, s.line("dataRoot", -1))...)
	for _, pattern := range s.Exclude {
		if _, err := path.Match(pattern, "x"); err != nil {
			out = append(out,
				faultf(s.line("exclude", -1), "settings-value",
					"exclude: invalid pattern %q; escape [ and \\ with \\", pattern))
		}
	}
	if _, err := parseBytes(s.Defaults.Memory); err != nil {
		out = append(out, faultf(s.line("defaults", -1), "settings-value", "defaults.memory: %v", err))
	}
	if s.Defaults.CPUs != "" {
		if c, err := manifest.ParseCPU(string(s.Defaults.CPUs)); err != nil || c <= 0 {
			out = append(out,
				faultf(s.line("defaults", -1), "settings-value",
					"defaults.cpus is %q; use a number of CPUs such as 0.5", s.Defaults.CPUs))
		}
	}
	return out
}

func (s *settings) checkDataRoot(root string, line int) []*fault {
	if root != "" && (!path.IsAbs(root) || path.Clean(root) != root || root == "/") {
		return []*fault{faultf(line, "settings-value",
			"dataRoot is %q; use an absolute path other than /, without . or ..", root)}
	}
	return nil
}

// line is where a key of the file stands, or an element of the list under it.
func (s *settings) line(key string, index int) int {
	k, v := entry(s.lines, key)
	if k == nil {
		return 0
	}
	if v = target(v); index >= 0 && index < len(v.Content) {
		return v.Content[index].Line
	}
	return k.Line
}

func (s *settings) excluded(dir string) bool {
	return slices.ContainsFunc(s.Exclude, func(pattern string) bool {
		pattern, anywhere := strings.CutPrefix(path.Clean(pattern), "**/") // as in .gitignore
		for rest, more := dir, true; more; _, rest, more = strings.Cut(rest, "/") {
			if ok, _ := path.Match(pattern, rest); ok || !anywhere {
				return ok
			}
		}
		return false
	})
}

// bundle is the part that concerns the source as a whole.
func (s *settings) bundle() manifest.Settings {
	return manifest.Settings{
		PruneOff:     s.Prune.Enabled != nil && !*s.Prune.Enabled,
		PruneBudget:  s.Prune.Budget,
		PruneVolumes: s.Prune.Volumes,
		ChangeBudget: s.ChangeBudget,
	}
}

// vars merges the variables for a stack: its own win over the cluster's, these over the source's.
func (l *loading) vars(e stackEntry, dotenv map[string]string) map[string]string {
	out := maps.Clone(dotenv)
	if out == nil {
		out = map[string]string{}
	}
	add := func(m map[string]scalar) {
		for k, v := range m {
			out[k] = string(v)
		}
	}
	add(l.settings.Vars)
	add(l.settings.Clusters[l.opts.Cluster].Vars)
	add(e.Vars)
	add(e.Clusters[l.opts.Cluster].Vars)
	maps.Copy(out, l.opts.Vars)
	return out
}

// placement is how tasks are placed where a service does not say, and whether they move.
func (l *loading) placement() (pack, rebalance bool) {
	cluster := l.settings.Clusters[l.opts.Cluster]
	for _, r := range []*bool{l.settings.Rebalance, cluster.Rebalance} {
		if r != nil {
			rebalance = *r
		}
	}
	return cmp.Or(cluster.Placement, l.settings.Placement) == binpack, rebalance
}

func (l *loading) profiles(e stackEntry) []string {
	return sorted(slices.Concat(l.opts.Profiles, l.settings.Profiles, l.settings.Clusters[l.opts.Cluster].Profiles,
		e.Profiles, e.Clusters[l.opts.Cluster].Profiles))
}
