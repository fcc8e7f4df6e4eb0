package decide_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/scaling"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Each file is one situation. A revision is written in the language of fixtures/kit/scenario. Commands:
//
//	node NAME [memory=N] [block=CIDR] [platform=P] [worker] [label=K:V]    a node joins
//	available NODE drain|pause|active     a person's word
//	label NODE K V                        a person's word
//	seen NODE=alive|suspected|gone|left[@INCARNATION] … [for=D] [unreached=D]     what gossip says of nodes, and how long the log has not got there: what the log says of them then. An agent's first incarnation is 0
//	use-gates                             from now on, nodes start a task only if converge.Gate lets them
//	elect                                 another node leads from now on
//	confirm NODE / remove NODE [force]    a person's word
//	source NAME [yes]                     a source is added; yes: its first revision needs no approval
//	commit ID [source=NAME] [ref=NAME] [rewind|diverged|unknown|unsigned|unreadable] [frozen=STACK] [restarts] [constrain=(SERVICE,CONSTRAINT)]… [spread=(SERVICE,LABEL)]…    a revision of the
//	                                      source is judged: what Accept says; frozen: policy denies what it does to the stack; restarts: services depend on others
//	                                      with restart
//	                                      also: priority=(SERVICE,N) preempt=SERVICE rebalance=SERVICE pack=SERVICE affinity=(SERVICE,OTHER) anti=(SERVICE,OTHER) max=(SERVICE,N) quota=(STACK,tasks:N|memory:N|cpu:N)
//	                                      also: runs=(SERVICE,PLATFORM…)    what registries said that the service's images run on
//	again [runs=(SERVICE,PLATFORM…)] [warn=STACK]    the newest revision is judged again, as after a person's word, or with what was found out since
//	approve / suspend STACK / resume STACK / pin STACK / restart STACK/SERVICE / promote STACK/SERVICE / retry STACK/SERVICE / abort STACK/SERVICE     a person's words
//	lease SECRET [bad]                    the secret, which holds leased credentials, gets a new lease; bad: tasks crash with it
//	renewed TASK                          a node says that the task has the current credentials
//	ban STACK                             an earlier release has recorded that policy denies the stable version
//	decide                                one plan of Decide, which goes into the log
//	settle [steps] [for=D]                nodes work and plans go in until nothing happens, or until D is over; steps: shows the plans
//	report TASK PHASE [failures=N] [exited] [why=TEXT]    what a node says
//	advance D                             log time passes
//	clock D                               the wall clock of who leads is ahead by that, or behind by -D
//	load STACK/SERVICE N|TROUBLE [for=D]  the service is measured now, and every 15 seconds for that long, and what follows settles
//	run STACK/SERVICE                     a person's word: a run of a job, now
//	one-off STACK/SERVICE ID [end|command=(WORD,…)]    `gitopsctl run` begins, ends, or checks a command against `server --port`
//	preview ID                            a revision as a dry run
//	back STACK                            the revision before as a dry run
//	users KEY                             who uses a volume
//	forget KEY                            a person's word: a volume is not known any more
//	image-volume TASK NAME                a node found a volume in the image of a task
//	status [STACK] / tasks / networks / volumes / ports / history STACK
//
// An image named crash… ends with code 1 and is started again, fail… ends so for good, sick… never gets healthy, missing… does not exist, done… ends with 0,
// unheard… is in a registry that does not answer, stays… does not stop until a report says that it is gone,
// and ends… runs until a report says that it has finished.
func TestReconcile(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		t.Parallel()
		w := &world{t: t, state: statetest.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), last: map[string]accept.Intake{}}
		if text, _ := os.ReadFile(path); regexp.MustCompile(`\nerrors |env\.CALLS`).Match(text) {
			w.checker = &sites.Checker{}
		}
		w.defersIndexCheck = os.Getenv("INDEX_SOAK") == ""
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			out := w.run(t, d)
			w.checkIndexIfDue("after " + d.Pos)
			return out
		})
	})
}

type world struct {
	disks state.HostLook // what each node has
	t     *testing.T
	state *state.State
	now   time.Time
	led   time.Time         // when the present leader was elected
	skew  time.Duration     // of its wall clock
	gates bool              // nodes wait for dependencies
	tags  map[string]string // digests of tags that have moved
	entry uint64
	index decide.Index
	last  map[string]accept.Intake // by source
	from  string                   // source of the last commit
	out   strings.Builder

	omitsVolumes bool // see describeImage

	defersIndexCheck bool // see checkIndex
	isIndexCheckDue  bool

	memory map[string]autoscale.Memory // by service

	sockets map[string]string // by task; see describeSockets
	kills   map[string]int    // by task
	unready string            // a task
	crashes string            // a service, whatever its image

	checker   *sites.Checker              // nil unless sites are requested
	answers   map[string]state.SiteAnswer // by service; see answerOf
	onRequest func(id string, task state.Task, mode sites.Mode)

	badLeases map[uint64]bool   // by log index
	renewed   map[string]uint64 // see state.Report.Credentials, by task

	validSecret string // if set, a task with another value answers 500
}

func (w *world) view() *state.View { return w.state.View() }

func (w *world) time() plan.Now {
	return plan.Now{Log: w.now, Wall: w.now.Add(w.skew), Led: w.led, Calendar: &calendar}
}

var calendar cron.Calendar

func (w *world) say(format string, args ...any) { fmt.Fprintf(&w.out, format+"\n", args...) }

// put writes objects as a person's command would.
func (w *world) put(changes ...state.Change) {
	w.t.Helper()
	w.apply(state.Command{At: w.now, Items: []state.Item{changes}})
}

func (w *world) apply(c state.Command) {
	w.t.Helper()
	c.Format = state.Format
	data, err := state.Encode(c.Adapt(w.view()))
	if err != nil {
		w.t.Fatal(err)
	}
	w.entry++
	res, err := w.state.Apply(w.entry, 1, data)
	if err != nil {
		w.t.Fatal(err)
	}
	if len(res.Refused) > 0 || res.Stale || res.Again {
		w.t.Fatalf("the log did not take what was decided on its newest state: %+v", res)
	}
	for _, change := range slices.Concat(c.Items...) {
		if err := scenario.CheckCauses(w.view(), change); err != nil {
			w.t.Error(err)
		}
	}
}

// propose puts a plan into the log.
func (w *world) propose(p plan.Plan) {
	for _, s := range p.Steps {
		isDelay := slices.Contains([]plan.Action{plan.ActWait, plan.ActBlock, plan.ActFail}, s.Action)
		isFailure := s.Action == plan.ActFinish && s.Service == "" && s.Reason.ID != catalog.RolloutDone
		if (isDelay || isFailure) && catalog.Lookup(s.Reason.ID).EndedBy == "" {
			w.t.Errorf("reason %q delays or fails a deployment; give its row in reconcile/catalog a Fault and an EndedBy", s.Reason.ID)
		}
	}
	w.t.Helper()
	for _, c := range p.Commands(1, w.view().Index, w.time()) {
		w.apply(c)
	}
}

func (w *world) run(t *testing.T, d *datadriven.TestData) string {
	w.out.Reset()
	text := func(key string) string {
		for _, a := range d.CmdArgs {
			if a.Key == key && len(a.Vals) > 0 {
				return a.Vals[0]
			}
		}
		return ""
	}
	arg := func(i int) string {
		if i < len(d.CmdArgs) {
			return d.CmdArgs[i].Key
		}
		return ""
	}
	switch d.Cmd {
	case "node":
		n := state.Node{Name: arg(0), Block: "10.1.0.0/20", Platform: "linux/amd64", CPU: 4e9, Memory: 8 << 30}
		if b := text("block"); b != "" {
			n.Block = b
		}
		n.Platform = cmp.Or(text("platform"), n.Platform)
		if d.HasArg("worker") {
			n.Role = state.RoleWorker
		}
		if d.HasArg("joining") {
			n.Port = arg(0) + ":7440"
		}
		if k, v, ok := strings.Cut(text("label"), ":"); ok {
			n.Labels = map[string]string{k: v}
		}
		if m := text("memory"); m != "" {
			if err := n.Memory.UnmarshalText([]byte(m)); err != nil {
				t.Fatal(err)
			}
		}
		w.put(state.Put(arg(0), 0, n))
	case "started":
		e, _ := w.view().Nodes.Get(arg(0))
		e.Value.Incarnation++
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "available":
		e, _ := w.view().Nodes.Get(arg(0))
		e.Value.Availability = state.Availability(strings.TrimPrefix(arg(1), "active"))
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "stuck": // without a why it is not any more
		e, _ := w.view().Nodes.Get(arg(0))
		e.Value.Stuck = arg(1)
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "label":
		e, _ := w.view().Nodes.Get(arg(0))
		e.Value.Labels = maps.Clone(e.Value.Labels)
		if e.Value.Labels == nil {
			e.Value.Labels = map[string]string{}
		}
		e.Value.Labels[arg(1)] = arg(2)
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "reboot":
		e, _ := w.view().Nodes.Get(arg(0))
		w.now = w.now.Add(time.Second)
		e.Value.Booted = w.now
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "seen":
		w.seen(d)
	case "use-gates":
		w.gates = true
	case "elect":
		w.led, w.memory = w.now, nil
	case "confirm":
		item, message, err := operate.ConfirmGone(w.view(), arg(0))
		w.word(item, message, err)
	case "remove":
		item, message, err := operate.RemoveNode(w.view(), arg(0), d.HasArg("force"), w.time())
		w.word(item, message, err)
	case "source":
		w.put(state.Put(arg(0), 0, state.Source{Name: arg(0), URL: "/srv/" + arg(0), Yes: d.HasArg("yes")}))
	case "commit":
		w.commit(d)
	case "again":
		in := w.last[w.from]
		runsOn(&in, d.CmdArgs)
		if stack := text("warn"); stack != "" {
			in.Reviews = map[string]accept.Review{stack: {Findings: []manifest.Problem{{Severity: manifest.Warn, Message: "its image runs as root"}}}}
		}
		w.accept(in)
	case "approve":
		if item, _ := scenario.Approve(w.view(), w.from); len(item) > 0 {
			w.put(item...)
		}
	case "approve-stack":
		e, _ := w.view().Stacks.Get(arg(0))
		e.Value.Approved = e.Value.Wanted.Approval()
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "suspend", "resume", "pin":
		e, _ := w.view().Stacks.Get(arg(0))
		e.Value.Suspended = nil
		why := &state.Reason{ID: catalog.StackSuspended, Message: "suspended: by alice"}
		if d.Cmd == "suspend" {
			e.Value.Suspended = why
		} else if d.Cmd == "pin" { // to the last one, or to that of a commit
			o := e.Value.History[max(0, slices.IndexFunc(e.Value.History, func(o state.Outcome) bool { return arg(1) != "" && strings.HasPrefix(o.Revision.Commit, arg(1)) }))]
			deployment.Follow(&e.Value, state.Applied{Revision: o.Revision, Release: o.Release}, w.now)
			e.Value.Pinned = &state.Reason{ID: catalog.StackPinned, Message: fmt.Sprintf("rolled back to %s: by alice", o.Revision)}
		}
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "ban":
		e, _ := w.view().Stacks.Get(arg(0))
		e.Value.Banned = &state.Reason{ID: catalog.PolicyDenied, Message: "policy denies it today"}
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "back":
		e, _ := w.view().Stacks.Get(arg(0))
		o := e.Value.History[0]
		steps, err := forecast.Back(w.view(), arg(0), state.Applied{Revision: o.Revision, Release: o.Release}, w.time())
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range steps {
			w.say("%s (%s)", line(s), s.Cause)
		}
	case "unpin":
		e, _ := w.view().Stacks.Get(arg(0))
		item := operate.Unpin(w.view(), &e.Value)
		w.put(append(item, state.Put(arg(0), e.Version, e.Value))...)
	case "promote":
		e, _ := w.view().Services.Get(arg(0))
		next := e.Value
		spec, _ := w.view().Specs.Get(next.Target)
		if !rollout.Promote(&next, &spec.Value.Service, false, w.now) {
			return "there is nothing to promote\n"
		}
		w.put(state.Put(arg(0), e.Version, next))
	case "pause":
		e, _ := w.view().Services.Get(arg(0))
		next := e.Value
		if !rollout.Pause(&next, state.Reason{ID: catalog.RolloutHalted, Message: "paused: by ann"}) {
			return "there is nothing to pause\n"
		}
		w.put(state.Put(arg(0), e.Version, next))
	case "abort":
		stack, service, _ := strings.Cut(arg(0), "/")
		item := operate.Abort(w.view(), stack, service, state.Reason{ID: catalog.RolloutAborted, Message: "aborted: by ann"}, w.now)
		if len(item) == 0 {
			return "there is nothing to abort\n"
		}
		w.put(item...)
	case "retry":
		stack, service, _ := strings.Cut(arg(0), "/")
		r, err := operate.Retry(w.view(), operate.RetryRequest{Stack: stack, Service: service, ID: "op/1"}, w.now)
		w.word(r.Changes, r.Message, err)
	case "one-off":
		w.oneOff(d)
	case "run":
		stack, service, _ := strings.Cut(arg(0), "/")
		item, message, err := operate.RunJob(w.view(), stack, service, "op/1", state.Reason{ID: "person", Message: "by ann"}, w.now)
		w.word(item, message, err)
	case "restart":
		e, _ := w.view().Services.Get(arg(0))
		e.Value.Restart++
		e.Value.Step, e.Value.Started, e.Value.Failed = state.StepUpdating, w.now, nil
		w.put(state.Put(arg(0), e.Version, e.Value))
	case "decide":
		p := w.decide()
		w.steps(p)
		w.propose(p)
	case "settle":
		span, _ := time.ParseDuration(cmp.Or(text("for"), "0s"))
		w.settleFor(span, d.HasArg("steps"))
	case "load":
		span, _ := time.ParseDuration(cmp.Or(text("for"), "0s"))
		for end := w.now.Add(span); ; w.now = w.now.Add(15 * time.Second) {
			w.load(arg(0), arg(1))
			if !w.now.Before(end) {
				break
			}
		}
	case "clock":
		w.skew, _ = time.ParseDuration(arg(0))
		w.put(state.Set(state.EventKey(w.now, 0), state.Event{Time: w.now.Add(w.skew), Kind: "clock"}))
	case "report":
		e, _ := w.view().Reports.Get(arg(0))
		r := e.Value
		r.Node, r.Phase, r.Attempt = "n1", state.Phase(arg(1)), max(r.Attempt, 1)
		r.Health = ""
		if r.Phase == state.PhaseRunning {
			r.Health = state.HealthHealthy
		}
		if f := text("failures"); f != "" {
			fmt.Sscan(f, &r.Failures)
		}
		var words []string
		d.MaybeScanArgs(t, "why", &words) // a sentence with commas is in brackets
		if why := strings.Join(words, ", "); why != "" {
			r.Reason = state.Reason{ID: cmp.Or(text("id"), "task.exited"), Message: why}
		}
		if d.HasArg("exited") {
			r.Ended = state.Reason{ID: "task.exited", Message: "exited with code 1"}
		}
		w.put(state.Set(arg(0), r))
	case "advance":
		by, err := time.ParseDuration(arg(0))
		if err != nil {
			t.Fatal(err)
		}
		w.now = w.now.Add(by)
	case "disk", "survey", "drain-impact", "release":
		w.runMachineCommand(d, arg)
	case "preview":
		w.preview(d)
	case "status":
		w.status(arg(0))
	case "tasks":
		for id, e := range w.view().Tasks.All() {
			r, _ := w.view().Reports.Get(id)
			w.say("%-14s %-6s on %s at %v as %s: %s", id, e.Value.Desired, e.Value.Node, slices.Sorted(maps.Values(e.Value.Addrs)), w.image(e.Value.Spec), r.Value.Phase)
		}
	case "networks":
		for name, e := range w.view().Networks.All() {
			w.say("%s: %v", name, e.Value.Subnets)
		}
	case "volumes":
		for key, e := range w.view().Volumes.All() {
			orphan := ""
			if e.Value.Orphan {
				orphan = ", orphan"
			}
			if !e.Value.Own {
				orphan += ", not its own"
			}
			if e.Value.Removing != nil {
				orphan += ", being removed"
			}
			w.say("%s of %s%s", key, e.Value.Stack, orphan)
		}
	case "forget":
		e, _ := w.view().Volumes.Get(arg(0))
		w.put(state.Delete[state.Volume](arg(0), e.Version))
	case "image-volume":
		e, _ := w.view().Tasks.Get(arg(0))
		t := e.Value
		vol := state.Volume{Name: data.SlotVolumes(t.Stack, t.Service, t.Slot) + arg(1), Kind: manifest.MountAnonymous, Stack: t.Stack, Service: t.Service, Slot: t.Slot, Node: t.Node, Own: true}
		w.put(state.Set(state.VolumeKey(vol.Node, vol.Kind, vol.Name), vol))
	case "users":
		services, tasks := volumes.Users(w.view(), arg(0))
		w.say("services %v, tasks %v", services, tasks)
	case "ports":
		for key, e := range w.view().Services.All() {
			w.say("%s %v", key, e.Value.Ports)
		}
	case "history":
		e, _ := w.view().Stacks.Get(arg(0))
		for _, o := range append([]state.Outcome{e.Value.Outcome}, e.Value.History...) {
			w.say("%s %s", o.Revision, outcome(o))
		}
	case "collect":
		p := gc.Collect(w.view())
		for _, item := range p.Items {
			for _, c := range item {
				switch {
				case c.Table == "events":
				case len(c.Object) > 0:
					w.say("change %s %s", c.Table, shorten(c.Key))
				default:
					w.say("drop %s %s", c.Table, shorten(c.Key))
				}
			}
		}
		w.propose(p)
	case "errors", "answers", "listen", "unready", "kills", "down":
		w.runAnswersCommand(d, arg)
	case "lease", "renewed":
		w.runCredentialsCommand(d, arg)
	default:
		w.runDataCommand(d, arg)
	}
	if w.out.Len() == 0 {
		return "ok\n"
	}
	return w.out.String()
}

// seen has the leader take in what gossip says of nodes.
func (w *world) seen(d *datadriven.TestData) {
	w.t.Helper()
	var seen []nodes.Sighting
	spans := map[string]time.Duration{"for": time.Hour, "unreached": 0}
	for _, a := range d.CmdArgs {
		if _, is := spans[a.Key]; is {
			var err error
			if spans[a.Key], err = time.ParseDuration(a.Vals[0]); err != nil {
				w.t.Fatal(err)
			}
			continue
		}
		s := nodes.Sighting{Node: a.Key}
		what, incarnation, ok := strings.Cut(a.Vals[0], "@")
		if ok {
			fmt.Sscan(incarnation, &s.Incarnation)
		}
		s.Presence = nodes.Presence(what)
		seen = append(seen, s)
	}
	for i := range seen {
		seen[i].For, seen[i].Unreached = spans["for"], spans["unreached"]
	}
	p, wake := nodes.Observe(w.view(), seen, w.time())
	w.steps(p)
	if !wake.IsZero() {
		w.say("ask again in %s", wake.Sub(w.now))
	}
	w.propose(p)
	if again, _ := nodes.Observe(w.view(), seen, w.time()); !again.Empty() {
		w.say("BUG: seen again, it changes %d nodes more", len(again.Items))
	}
}

// load measures a service that is scaled.
func (w *world) load(key, measured string) {
	w.t.Helper()
	sample := autoscale.Sample{}
	if _, err := fmt.Sscan(measured, &sample.Sum); err != nil {
		sample.Trouble = measured
	}
	p, memory := scaling.Scale(w.view(), key, []autoscale.Sample{sample}, w.memory[key], w.time())
	if w.memory == nil {
		w.memory = map[string]autoscale.Memory{}
	}
	w.memory[key] = memory
	if len(p.Steps) == 0 && !p.Empty() {
		w.say("it can be measured again")
	} else {
		w.steps(p)
	}
	w.propose(p)
	w.settleFor(0, false)
}

// word does what a person said, where that can be.
func (w *world) word(item state.Item, message string, err error) {
	w.t.Helper()
	if err != nil {
		w.say("refused: %v", err)
		return
	}
	w.say("%s", message)
	if len(item) > 0 {
		w.put(item...)
	}
}

// shorten makes hashes in keys readable.
func shorten(key string) string {
	if len(key) >= 64 && !strings.Contains(key[:64], "/") {
		return key[:8] + key[64:]
	}
	return key
}

func outcome(o state.Outcome) string {
	s := string(o.Kind)
	if s == "" {
		s = "in progress"
	}
	if o.To.Commit != "" {
		s += " to " + o.To.String()
	}
	if o.Reason.Message != "" {
		s += ": " + o.Reason.Message
	}
	return s
}

func (w *world) image(spec string) string {
	e, _ := w.view().Specs.Get(spec)
	return e.Value.Service.Main().Image
}

func (w *world) intake(d *datadriven.TestData) accept.Intake {
	w.t.Helper()
	source := ""
	for name := range w.view().Sources.All() {
		if source == "" {
			source = name
		}
	}
	if d.HasArg("source") {
		d.ScanArgs(w.t, "source", &source)
	}
	in, err := scenario.Intake(source, d.CmdArgs[0].Key, d.Input)
	if err != nil {
		w.t.Fatal(err)
	}
	d.MaybeScanArgs(w.t, "ref", &in.Bundle.Revision.Ref)
	if d.HasArg("restarts") {
		for i := range in.Bundle.Stacks {
			for _, svc := range in.Bundle.Stacks[i].Services {
				for k := range svc.DependsOn {
					svc.DependsOn[k].Restart = true
				}
			}
		}
	}
	for _, a := range d.CmdArgs {
		if a.Key == "quota" {
			w.quota(in.Bundle, a.Vals)
		}
		for i := range in.Bundle.Stacks {
			if svc := in.Bundle.Stacks[i].Service(strings.Join(a.Vals[:min(1, len(a.Vals))], "")); svc != nil {
				w.extend(&svc.Placement, a.Key, a.Vals[1:])
				if a.Key == "gang" {
					svc.JobLimit.Gang, svc.Update.Parallelism = "all", 0
				}
			}
		}
		if a.Key != "constrain" && a.Key != "spread" {
			continue
		}
		for i := range in.Bundle.Stacks {
			if svc := in.Bundle.Stacks[i].Service(a.Vals[0]); svc != nil && a.Key == "spread" {
				svc.Placement.Spread = append(svc.Placement.Spread, a.Vals[1])
			} else if svc != nil {
				svc.Placement.Constraints = append(svc.Placement.Constraints, a.Vals[1])
			}
		}
	}
	runsOn(&in, d.CmdArgs)
	addRoutes(&in, d.CmdArgs)
	for _, r := range []accept.Relation{accept.RelationRewind, accept.RelationDiverged, accept.RelationUnknown} {
		if d.HasArg(string(r)) {
			in.Relation = r
		}
	}
	if d.HasArg("format") {
		d.ScanArgs(w.t, "format", &in.Format)
	}
	if d.HasArg("unsigned") {
		in.Unsigned = &state.Reason{ID: catalog.SourceUnsigned, Message: "the commit has no signature of an allowed signer"}
	}
	if d.HasArg("unreadable") {
		in.Bundle.Problems = []manifest.Problem{{Severity: manifest.Error, Rule: "settings-key", File: "gitops.yaml", Line: 3, Message: "stakcs is not a key here"}}
	}
	if d.HasArg("collides") {
		var dir string
		d.ScanArgs(w.t, "collides", &dir)
		in.Bundle.Problems = append(in.Bundle.Problems, manifest.Problem{Severity: manifest.Notice, Rule: manifest.RuleTree + "collision", File: dir, Message: "another name differs only by case"})
	}
	if d.HasArg("frozen") {
		var stack string
		d.ScanArgs(w.t, "frozen", &stack)
		in.Reviews[stack] = accept.Review{Deny: true, Policy: "p2",
			Findings: []manifest.Problem{{Severity: manifest.Error, Rule: "custom/freeze", Stack: stack, Message: "nothing changes on Fridays"}}}
	}
	return in
}

// runsOn sets what registries said of the images of services.
func runsOn(in *accept.Intake, args []datadriven.CmdArg) {
	for _, a := range args {
		for i := range in.Bundle.Stacks {
			if st := &in.Bundle.Stacks[i]; a.Key == "runs" && st.Service(a.Vals[0]) != nil {
				if in.Platforms == nil {
					in.Platforms = map[string][]string{}
				}
				in.Platforms[state.ServiceKey(st.Name, a.Vals[0])] = a.Vals[1:]
			}
		}
	}
}

// extend sets what x-gitops says of placement.
func (w *world) extend(p *manifest.Placement, key string, vals []string) {
	w.t.Helper()
	switch key {
	case "preempt":
		p.Preempt = true
	case "rebalance":
		p.Rebalance = true
	case "pack":
		p.Pack = true
	case "affinity":
		p.Affinity = append(p.Affinity, vals...)
	case "anti":
		p.AntiAffinity = append(p.AntiAffinity, vals...)
	case "priority", "max":
		n := &p.Priority
		if key == "max" {
			n = &p.MaxPerNode
		}
		if _, err := fmt.Sscan(vals[0], n); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *world) quota(b *manifest.Bundle, vals []string) {
	w.t.Helper()
	for i := range b.Stacks {
		if b.Stacks[i].Name != vals[0] {
			continue
		}
		q := &b.Stacks[i].Quota
		kind, n, _ := strings.Cut(vals[1], ":")
		var err error
		switch kind {
		case "tasks":
			_, err = fmt.Sscan(n, &q.Tasks)
		case "memory":
			err = q.Memory.UnmarshalText([]byte(n))
		case "cpu":
			err = q.CPU.UnmarshalText([]byte(n))
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *world) commit(d *datadriven.TestData) {
	in := w.intake(d)
	w.from = in.Source
	w.last[in.Source] = in
	w.accept(in)
}

// accept judges a revision, and once more: that may change nothing.
func (w *world) accept(in accept.Intake) {
	w.t.Helper()
	p := accept.Revision(w.view(), in)
	w.steps(p)
	w.propose(p)
	if again := accept.Revision(w.view(), in); !again.Empty() {
		w.say("BUG: judged again, it changes %d objects more", len(again.Items))
	}
}

// decide asks for a plan, and for the same one again: of the view alone, and of an index that came here from the first one.
func (w *world) decide() plan.Plan {
	w.t.Helper()
	p := decide.Decide(w.view(), w.time())
	w.index.Advance(w.view())
	w.checkIndex("after advancing")
	again := w.index.Decide(w.time())
	if !samePlan(p, again) {
		w.t.Fatalf("decided twice, two plans:\n%+v\n%+v", p, again)
	}
	w.checkIndex("after deciding")
	return p
}

// samePlan says whether two plans are the same to the byte.
func samePlan(a, b plan.Plan) bool {
	return manifest.Hash(a) == manifest.Hash(b) && manifest.Hash(a.Items) == manifest.Hash(b.Items) && manifest.Hash(a.Wakes) == manifest.Hash(b.Wakes)
}

func (w *world) steps(p plan.Plan) {
	if p.Empty() {
		w.say("nothing")
	}
	for _, s := range p.Steps {
		w.say("%s", line(s))
	}
}

func line(s plan.Step) string {
	what := s.Stack
	switch {
	case s.Volume != "":
		what = "volume " + s.Volume
	case s.Action == plan.ActGone, s.Action == plan.ActReturn, s.Action == plan.ActStuck:
		return fmt.Sprintf("%-8s %s: %s [%s]", s.Action, s.Node, s.Reason.Message, s.Reason.ID)
	case s.Task != "":
		what = s.Task
	case s.Service != "":
		what = s.Stack + "/" + s.Service
	case s.Stack == "":
		what = "source " + s.Source
	}
	out := fmt.Sprintf("%-8s %s", s.Action, what)
	if s.Node != "" && s.Action != plan.ActStop {
		out += " on " + s.Node
	}
	if s.Reason.ID != "" || s.Reason.Message != "" {
		out += ": " + s.Reason.Message + " [" + s.Reason.ID + "]"
	}
	for _, p := range s.Places {
		out += fmt.Sprintf("\n           slot %d on %s", p.Slot, cmp.Or(p.Node, "no node"))
		if p.From != "" {
			out += ", from " + p.From
		}
		if p.Why != "" {
			out += ", because " + p.Why
		}
	}
	for _, why := range s.Warnings {
		out += "\n           warning: " + why.String()
	}
	for _, f := range s.Fields {
		out += fmt.Sprintf("\n           %s: %s -> %s", f.Path, f.Old, f.New)
	}
	return out
}

// settle lets nodes do what they are told and plans go in until nothing changes and nothing asks to be woken.
func (w *world) settle(show bool) {
	w.t.Helper()
	w.settleFor(0, show)
}

// settleFor is settle up to a time, for what always asks to be woken; 0 = there is no such time.
func (w *world) settleFor(span time.Duration, show bool) {
	w.t.Helper()
	began := w.now
	for range 10_000 {
		p := w.decide()
		if show && !p.Empty() && !w.onlyTracksDowntime(p) {
			w.say("after %s:", w.now.Sub(began))
			w.steps(p)
		}
		w.propose(p)
		wake, hasChecked := w.checkSites()
		if hasLooked := w.answerLooks(); w.nodes() || !p.Empty() || hasChecked || hasLooked {
			continue
		}
		for _, at := range p.Wakes {
			if wake.IsZero() || at.Before(wake) {
				wake = at
			}
		}
		if end := began.Add(span); span > 0 && (wake.IsZero() || wake.After(end)) {
			w.now = end
			return
		}
		isOnlyChecking := span == 0 && len(p.Wakes) == 0 // a failing site is requested forever
		if !wake.After(w.now) || isOnlyChecking {
			return
		}
		w.now = wake
	}
	w.t.Fatal("it never settles")
}

// away says whether a node is gone or stuck, so that it does and tells nothing new.
func (w *world) away(node string) bool {
	e, ok := w.view().Nodes.Get(node)
	return !ok || e.Value.Gone != nil || e.Value.Stuck != ""
}

// nodes report that every task did as it was told, and remove what volumes they are told to. It says whether that was news.
func (w *world) nodes() bool {
	w.t.Helper()
	news := false
	for key, e := range w.view().Volumes.All() {
		if _, awaited := state.FinalSnapshots.Get(w.view(), key); e.Value.Removing != nil && !awaited && !w.away(e.Value.Node) {
			w.put(state.Delete[state.Volume](key, e.Version))
			news = true
		}
	}
	for id, e := range w.view().Tasks.All() {
		if w.away(e.Value.Node) {
			continue
		}
		r := state.Report{Node: e.Value.Node, Attempt: 1, Images: map[string]string{e.Value.Service: "sha256:" + w.image(e.Value.Spec)}}
		image := w.image(e.Value.Spec)
		w.describeImage(&r, e.Value)
		switch old, _ := w.view().Reports.Get(id); {
		case e.Value.Desired == state.DesiredStop && strings.HasPrefix(image, "stays"):
			if old.Value.Phase == state.PhaseGone {
				continue
			}
			r.Phase = state.PhaseStopping
		case e.Value.Desired == state.DesiredStop:
			r = state.Report{Node: e.Value.Node, Phase: state.PhaseGone, Attempt: 1}
		case strings.HasPrefix(image, "missing"):
			r.Phase, r.Failures, r.Images, r.Reason = state.PhaseFailed, 1, nil, state.Reason{ID: "image.missing", Message: "image " + image + " does not exist"}
		case e.Value.End.ID != "" && !e.Value.Ended.IsZero():
			continue
		case e.Value.End.ID != "":
			r.Phase, r.Reason = state.PhaseFailed, e.Value.End
		case e.Value.Desired == state.DesiredReady:
			r.Phase = state.PhaseCreated
		case w.gate(e.Value).ID != "":
			r.Phase, r.Reason = state.PhaseWaiting, w.gate(e.Value)
		case strings.HasPrefix(image, "ends") && old.Value.HasFinished():
			continue
		case strings.HasPrefix(image, "unheard"):
			r.Phase, r.Attempt, r.Images, r.Retry, r.Reason = state.PhasePulling, 0, nil, true, state.Reason{ID: "image.registry", Message: "its registry does not answer"}
		case strings.HasPrefix(image, "fail"):
			r.Phase, r.ExitCode, r.Failures, r.Reason = state.PhaseFailed, 1, 1, state.Reason{ID: "task.exited", Message: "exited with code 1"}
		case strings.HasPrefix(image, "crash"), e.Value.Key() == w.crashes, strings.HasSuffix(w.builtDigest(e.Value), "-crashes"),
			e.Value.Images[e.Value.Service] == "sha256:crashes-"+e.Value.Service, w.hasBadCredentials(&e.Value), w.hasBadSecret(&e.Value):
			r.Phase, r.Failures, r.Retry, r.Reason = state.PhaseWaiting, 1, true, state.Reason{ID: "task.exited", Message: "exited with code 1"}
			r.Failures = w.countCrashes(&e.Value)
		case strings.HasPrefix(image, "sick"):
			r.Phase, r.Health = state.PhaseRunning, state.HealthStarting
		case strings.HasPrefix(image, "done"):
			r.Phase = state.PhaseComplete
		default:
			r.Phase, r.Health = state.PhaseRunning, state.HealthHealthy
		}
		w.describeSockets(&r, e.Value)
		r.Credentials = w.renewed[id]
		if old, ok := w.view().Reports.Get(id); !ok || manifest.Hash(old.Value) != manifest.Hash(r) {
			w.put(state.Set(id, r))
			news = true
		}
	}
	return news
}

// countCrashes lets a task crash again while its crashes are tolerated: some times at once, and then once a second.
func (w *world) countCrashes(t *state.Task) int {
	const atOnce = 20
	old, _ := w.view().Reports.Get(t.ID)
	svc, _ := w.view().Services.Get(t.Key())
	return max(1, old.Value.Failures, min(svc.Value.Probation.Tolerated+1, atOnce+int(w.now.Sub(t.Made).Seconds())))
}

func (w *world) preview(d *datadriven.TestData) {
	w.t.Helper()
	in := w.intake(d)
	before := w.view().Hash()
	in.LookAtHosts = w.lookAtHosts
	p, err := decide.Preview(w.view(), in, w.time())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, s := range p.Steps {
		w.say("%s", line(s))
	}
	for _, n := range accept.Data(w.view(), in.Bundle) {
		w.say("data     %s: %s %s %s", n.Stack, n.Kind, n.Name, n.Message)
	}
	if w.view().Hash() != before {
		w.say("BUG: the preview changed the state")
	}
	if w.out.Len() == 0 {
		w.say("nothing")
	}
}

func (w *world) status(stack string) {
	for _, st := range status.All(w.view()) {
		w.checkAdvice(st)
		if stack != "" && st.Name != stack {
			continue
		}
		ready := ""
		if st.Ready {
			ready = ", Ready"
		}
		w.say("%s %s: %s, %s%s; %s", st.Name, st.Revision, st.Sync, st.Health, ready, outcome(st.Outcome))
		for _, r := range st.Reasons {
			w.say("  %s", r)
		}
		if len(st.StillNew) > 0 {
			w.say("  still new: %s", strings.Join(st.StillNew, ", "))
		}
		for _, s := range st.Services {
			w.say("  %s %d/%d %s %s%s", s.Name, s.Ready, s.Desired, s.Health, s.Image, step(s.Step))
			if s.Schedule != nil && !s.Next.IsZero() {
				w.say("    next on %s", s.Next.Format("02 15:04"))
			}
		}
	}
}

func step(s state.Step) string {
	if s == state.StepDone {
		return ""
	}
	return ", " + string(s)
}

// checkIndex compares the index with a new one. That is slow, so scenario files defer it to the end of each command,
// unless INDEX_SOAK is set, as in `make soak`. Short mode relies on the comparison of the plans.
func (w *world) checkIndex(when string) {
	w.t.Helper()
	w.isIndexCheckDue = !testing.Short()
	if !w.defersIndexCheck {
		w.checkIndexIfDue(when)
	}
}

func (w *world) checkIndexIfDue(when string) {
	w.t.Helper()
	if !w.isIndexCheckDue {
		return
	}
	w.isIndexCheckDue = false
	if differs := w.index.Differs(); differs != "" {
		w.t.Fatalf("the index differs from the view %s: %s", when, differs)
	}
}

// checkAdvice fails the test if a reason has lost its next step on the way to the status.
func (w *world) checkAdvice(st status.StackStatus) {
	w.t.Helper()
	all := append([]state.Reason{st.Outcome.Reason, st.Down}, st.Reasons...)
	for _, svc := range st.Services {
		all = append(all, svc.Reason, svc.Down, svc.Canary)
	}
	for _, why := range all {
		_, declared := why.Split()
		_, searched := state.Reason{Message: why.Message}.Split()
		if searched != "" && (why.Next == "" || !strings.HasSuffix(declared, searched)) {
			w.t.Errorf("%q declares the next step %q; use Advise or Quote", why, why.Next)
		}
	}
}
