// Package processwatch enforces runtime.yaml of the policy source: which programs a service may run.
//
// A node loads its eBPF program only while there are rules. It judges each program after it has started, by its path
// and by the ancestor that tells what started it.
package processwatch

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The reason IDs of this package.
const (
	ReasonExec = "process.exec"
)

const (
	// statuses holds one record for each node that has rules, under the empty name.
	statuses state.Records[status] = "process-watch"
	// learned holds the sorted programs that a node saw, by service key.
	learned state.Records[[]string] = "learned-programs"

	maxLearned = 200 // programs per service and node
	// lostNotice is how long lost events remain a concern.
	lostNotice = time.Hour
)

func init() { state.Declare(statuses, learned) }

// status is the state of a node's watch.
type status struct {
	Error  string    `json:"error,omitempty"` // why nothing is watched
	Lost   uint64    `json:"lost,omitempty"`
	LostAt time.Time `json:"lostAt,omitzero"` // wall time of the last loss
}

// Config holds the dependencies of the feature.
type Config struct {
	CgroupParent string // contains one cgroup for each container, named by its ID
	// ExecOrigin returns why the agent started a process in a container, or "" if it did not.
	ExecOrigin func(container string, pid int) runtime.Origin
}

// New returns the feature.
func New(host feature.Host, cfg Config) feature.Feature {
	killed := &kills{}
	host.Worker.ExplainKills(killed.programOf)
	run := func(ctx context.Context, _ control.State) error { return newAgent(host, cfg, killed).run(ctx) }
	list := func(_ context.Context, r api.Reader, q api.StackQuery) ([]api.LearnedPrograms, error) {
		stacks, err := r.Stacks(q.Stack)
		if err != nil {
			return nil, err
		}
		proposals := propose(host.View(), stacks)
		if len(proposals) == 0 {
			return nil, api.Conflictf("no service is learning; set `action: learn` in runtime.yaml of the policy source")
		}
		return proposals, nil
	}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("process watch", run)},
		Routes:      []api.Route{api.ListLearnedPrograms.Handle(list)},
		Notices:     func(v *state.View) []api.Notice { return notices(v, host.Now().Wall) },
	}
}

func rulesOf(v *state.View) map[string]policy.ProgramRule {
	e, _ := admission.NodeRules.Get(v, "")
	return e.Value.Programs
}

// wildcards escapes a program's name, so that a learned entry matches only that program.
var wildcards = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`)

// propose merges what the nodes have learned about the services of some stacks.
func propose(v *state.View, stacks []string) (out []api.LearnedPrograms) {
	rules := rulesOf(v)
	for _, key := range slices.Sorted(maps.Keys(rules)) {
		if rules[key].Action != policy.ProgramsLearn || !slices.Contains(stacks, path.Dir(key)) {
			continue
		}
		p := api.LearnedPrograms{Service: key, Programs: rules[key].Programs}
		for id, node := range v.Nodes.All() {
			seen, _ := learned.OnNode(id).Get(v, key)
			for _, program := range seen.Value {
				p.Programs = append(p.Programs, wildcards.Replace(program))
			}
			if s, _ := statuses.OnNode(id).Get(v, ""); s.Value.Error != "" || s.Value.Lost > 0 {
				p.Incomplete = "node " + node.Value.Name + " has missed programs"
			} else if len(seen.Value) >= maxLearned {
				p.Incomplete = fmt.Sprintf("a node keeps at most %d programs", maxLearned)
			}
		}
		p.Programs = slices.Compact(slices.Sorted(slices.Values(p.Programs)))
		out = append(out, p)
	}
	return out
}

func notices(v *state.View, now time.Time) (out []api.Notice) {
	rules := rulesOf(v)
	if len(rules) == 0 {
		return nil
	}
	for id, node := range v.Nodes.All() {
		e, _ := statuses.OnNode(id).Get(v, "")
		n := api.Notice{Node: node.Value.Name}
		switch s := e.Value; {
		case node.Value.Gone != nil:
			continue
		case s.Error != "":
			n.ID, n.Message = catalog.ProcessUnwatched, fmt.Sprintf("node %s does not apply runtime rules: %.300s", n.Node, s.Error)
			n.Severity, n.Action = api.SeverityError, "use Linux 5.11 or newer with BTF there"
		case now.Sub(s.LostAt) < lostNotice:
			n.ID, n.Message = catalog.ProcessEventsLost, fmt.Sprintf("node %s has lost %d events about started programs", n.Node, s.Lost)
		default:
			continue
		}
		out = append(out, n)
	}
	for _, key := range slices.Sorted(maps.Keys(rules)) {
		n := api.Notice{Action: "correct or remove the rule"}
		n.ID, n.Message = catalog.ProcessNoService, "runtime.yaml has a rule for "+key
		switch stack := path.Dir(key); {
		case v.Stacks.Ref(stack) == nil: // a rule may precede its stack
			n.Severity, n.Message = api.SeverityInfo, n.Message+", but there is no such stack"
		case lacksService(v, stack+"/", path.Base(key)):
			n.Stack, n.Message = stack, n.Message+", but that stack has no such service"
		default:
			continue
		}
		out = append(out, n)
	}
	return out
}

// lacksService reports whether the stack with a key prefix has services, but no container of that name.
func lacksService(v *state.View, prefix, name string) (lacks bool) {
	for key, e := range v.Services.Below(prefix) {
		spec := v.Specs.Ref(e.Value.Target)
		if key == prefix+name || spec == nil || spec.Value.Service.Container(name) != nil {
			return false
		}
		lacks = true
	}
	return lacks
}
