package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// scriptNow is the time on the clock of the scripts' gitopsctl.
var scriptNow = time.Date(2026, 1, 2, 15, 4, 5, 0, time.UTC)

// world is a daemon's inside for scripts: real facts in a real State, and canned answers for what runs. A script describes it in a file:
//
//	TABLE KEY JSON     an object of the state, as package state has it; $A, $B, $C stand for revisions; no JSON deletes it
//	drift JSON         a task that differs           log JSON       a line of a task's log
//	inspect JSON       the runtime's record           exec JSON      what a command does: {"stdout", "stderr", "code"}
//	preview JSON       the answer to plan             report JSON    the answer to source test
//	refuse KIND TEXT   the answer to every operation
//	unfetchable NAME   the source is not found         unreachable NAME   its Git server does not answer
//	hang               no operation returns
//	age TIME           how long ago it heard of a leader
//	== sync            what follows is what a sync, retry or rollback changes before it returns
//	== later           what follows happens after that, or after job run, whose id is $REQUEST; it may be there several times
//	== restarted       what follows happened when the daemon is back
type world struct {
	mu      sync.Mutex
	state   *state.State
	index   uint64
	changed chan struct{}
	later   [][]state.Item // one entry after the other
	onSync  []state.Item
	done    map[string]api.Result
	onStart []state.Item // what happened when it is back
	hangs   bool
	watched bool // somebody waits for a change

	drift   []api.TaskDrift
	usage   []api.ContainerUse
	logs    []api.LogLine
	inspect json.RawMessage
	exec    struct {
		Stdout, Stderr string
		Code           int
	}
	preview api.Preview
	report  api.SourceReport
	refuse  error
	failing map[string]error // by source
	age     time.Duration
}

var revisions = map[string]string{
	"A": `{"ref":"main","commit":"aaaa111122223333444455556666777788889999"}`,
	"B": `{"ref":"main","commit":"bbbb111122223333444455556666777788889999"}`,
	"C": `{"ref":"main","commit":"cccc111122223333444455556666777788889999"}`,
}

func newWorld(text string) (*world, error) {
	w := &world{state: statetest.New(), changed: make(chan struct{}), done: map[string]api.Result{}, failing: map[string]error{}}
	var now []state.Item
	into := &now
	sc := bufio.NewScanner(strings.NewReader(text))
	sc.Buffer(nil, 1<<20)
	for n := 1; sc.Scan(); n++ {
		line := strings.TrimSpace(sc.Text())
		switch {
		case line == "" || strings.HasPrefix(line, "#"):
			continue
		case line == "== sync":
			into = &w.onSync
			continue
		case line == "== later":
			w.later = append(w.later, nil)
			into = &w.later[len(w.later)-1]
			continue
		case line == "== restarted":
			into = &w.onStart
			continue
		}
		line = os.Expand(line, func(k string) string { return cmp.Or(revisions[k], "$"+k) })
		word, rest, _ := strings.Cut(line, " ")
		if err := w.line(word, rest, into); err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
	}
	later := w.later
	w.later = nil
	if err := w.apply(now); err != nil {
		return nil, err
	}
	w.later = later
	return w, nil
}

func (w *world) line(word, rest string, into *[]state.Item) error {
	switch word {
	case "drift":
		return appendJSON(rest, &w.drift)
	case "usage":
		return appendJSON(rest, &w.usage)
	case "log":
		l := struct {
			api.LogLine
			Text string `json:"text"`
		}{}
		err := strictJSON(rest, &l)
		l.LogLine.Text = []byte(l.Text)
		w.logs = append(w.logs, l.LogLine)
		return err
	case "inspect":
		w.inspect = json.RawMessage(rest)
		return nil
	case "exec":
		return strictJSON(rest, &w.exec)
	case "preview":
		return strictJSON(rest, &w.preview)
	case "report":
		return strictJSON(rest, &w.report)
	case "age":
		var err error
		w.age, err = time.ParseDuration(rest)
		return err
	case "unfetchable":
		w.failing[rest] = api.Invalidf("source %s: there is no repository", rest)
		return nil
	case "unreachable":
		outage := api.Invalidf("source %s: connection refused", rest)
		outage.Reason = api.ReasonSourceUnreachable
		w.failing[rest] = outage
		return nil
	case "checks":
		source, reason, _ := strings.Cut(rest, " ")
		wait := api.Invalidf("source %s: %s", source, reason)
		wait.Reason = reason
		w.failing[source] = wait
		return nil
	case "hang":
		w.hangs = true
		return nil
	case "refuse":
		kind, text, _ := strings.Cut(rest, " ")
		switch kind {
		case "denied":
			w.refuse = api.Deniedf(catalog.PolicyDenied, "%s", text)
		case "noquorum":
			w.refuse = api.NoQuorumf("%s", text)
		case "unknown":
			w.refuse = api.Unknownf("%s", text)
		case "removed": // once, as when it went a moment ago
			w.refuse = api.NotFoundf("stack", text, nil)
		default:
			return fmt.Errorf("refuse %s is not known", kind)
		}
		return nil
	}
	key, object, _ := strings.Cut(rest, " ")
	if object == "" {
		*into = append(*into, state.Item{{Table: word, Key: key, Force: true}})
		return nil
	}
	*into = append(*into, state.Item{{Table: word, Key: key, Object: json.RawMessage(object), Force: true}})
	return nil
}

func appendJSON[T any](text string, into *[]T) error {
	var v T
	err := strictJSON(text, &v)
	*into = append(*into, v)
	return err
}

func strictJSON(text string, into any) error {
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// apply writes items as one log entry. The caller need not hold the lock.
func (w *world) apply(items []state.Item) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	b, err := state.Encode(state.Command{At: scriptNow.Add(-time.Minute), Items: items})
	if err != nil {
		return err
	}
	if _, err := w.state.Apply(w.index+1, 1, b); err != nil {
		return err
	}
	w.index++
	close(w.changed)
	w.changed = make(chan struct{})
	return nil
}

func (w *world) View() *state.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.View()
}

func (*world) DrainImpact(v *state.View, node string) []string {
	return decide.DrainImpact(v, node, plan.Now{Log: v.At, Wall: api.WallTime(v, v.At)})
}

func (*world) CrowdedServices(v *state.View, stack string) []state.Reason {
	return decide.CrowdedServices(v, stack)
}

func (w *world) Age() time.Duration { return w.age }

func (w *world) Voters() (string, []string) { return "n1", []string{"n1"} }
func (w *world) Silent() []string           { return nil }

func (w *world) Consistent(context.Context) error {
	if w.age > 0 {
		return api.NoQuorumf("no node leads the cluster now")
	}
	return nil
}

// Changed lets what is to happen later happen as soon as somebody waits for it.
func (w *world) Changed(after uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.index > after {
		c := make(chan struct{})
		close(c)
		return c
	}
	if _, synced := w.done["sync"]; synced && len(w.later) > 0 {
		later := w.later[0]
		w.later = w.later[1:]
		go func() { _ = w.apply(later) }()
	}
	w.watched = true
	return w.changed
}

func (w *world) Operate(ctx context.Context, op api.Operation) (api.Result, error) {
	if w.hangs {
		<-ctx.Done()
		return api.Result{}, ctx.Err()
	}
	if err := w.refuse; err != nil {
		if api.KindOf(err) == api.NotFound {
			w.refuse = nil
		}
		return api.Result{}, err
	}
	v := w.View()
	why := state.Reason{ID: "person", Message: cmp.Or(op.Reason, "a person said so")}
	var item state.Item
	res := api.Result{Message: string(op.Kind) + " is done"}
	stack, _ := v.Stacks.Get(op.Stack)
	put := func(change func(*state.Stack)) {
		s := stack.Value
		change(&s)
		item = append(item, state.Set(op.Stack, s))
	}
	switch op.Kind {
	case api.OpSync:
		if err := w.failing[op.Source]; err != nil {
			return res, err
		}
		change := w.onSync
		if src, ok := v.Sources.Get(op.Source); ok {
			change = append([]state.Item{{state.Set(op.Source, src.Value)}}, change...)
		}
		if err := w.apply(change); err != nil {
			return res, err
		}
		if op.Stack != "" {
			st, ok := w.View().Stacks.Get(op.Stack)
			if !ok {
				return res, api.NotFoundf("stack", op.Stack, nil)
			}
			op.Source = st.Value.Source
		}
		src, _ := w.View().Sources.Get(op.Source)
		res.Source, res.Revision = op.Source, src.Value.Seen
		res.Message = fmt.Sprintf("%s is at %s", op.Source, src.Value.Seen)
		w.mu.Lock()
		w.done["sync"] = res
		w.mu.Unlock()
	case api.OpJobRun:
		var err error
		if item, res.Message, err = operate.RunJob(v, op.Stack, op.Service, op.ID, why, scriptNow); err != nil {
			return res, api.Conflictf("%v", err)
		}
		w.mu.Lock()
		w.done["sync"] = res
		for _, later := range slices.Concat(w.later...) {
			for i := range later {
				later[i].Object = bytes.ReplaceAll(later[i].Object, []byte("$REQUEST"), []byte(op.ID))
			}
		}
		w.mu.Unlock()
	case api.OpRun:
		var err error
		version := scenario.CurrentVersion(v, op.Stack, op.Service)
		if item, err = decide.BeginOneOffAt(v, op.Stack, op.Service, op.ID, version, plan.Now{Log: scriptNow}); err != nil {
			return res, api.Conflictf("%v", err)
		}
	case api.OpSuspend:
		put(func(s *state.Stack) { s.Suspended = &why })
	case api.OpResume:
		put(func(s *state.Stack) { s.Suspended = nil })
	case api.OpUnpin:
		put(func(s *state.Stack) { s.Pinned = nil })
	case api.OpRollback:
		put(func(s *state.Stack) { s.Pinned = &why })
		fallthrough
	case api.OpRetry:
		if len(w.onSync) > 0 {
			item = slices.Concat(w.onSync...)
			w.mu.Lock()
			w.done["sync"] = res
			w.mu.Unlock()
		}
	case api.OpSecretSet:
		item = append(item, state.Set(op.Secret.Name, state.Secret{Name: op.Secret.Name, Ref: fmt.Sprint(len(op.Secret.Value)), Keys: map[string][]byte{"n1": {1}}}))
	case api.OpRegistryLogin:
		name := api.LoginPrefix + op.Secret.Name
		item = append(item, state.Set(name, state.Secret{Name: name, Keys: map[string][]byte{"n1": {1}}}))
	case api.OpRegistryLogout:
		item = append(item, state.Change{Table: "secrets", Key: api.LoginPrefix + op.Secret.Name, Force: true})
	case api.OpSecretRemove:
		item = append(item, state.Change{Table: "secrets", Key: op.Secret.Name, Force: true})
	case api.OpNodeDrain, api.OpNodePause, api.OpNodeResume, api.OpNodeLabel:
		id, next, message, err := api.ChangeNode(v, op)
		if err != nil {
			return res, err
		}
		if op.Kind == api.OpNodeDrain {
			message = strings.Join(append([]string{message}, w.DrainImpact(v, id)...), " ")
		}
		res.Message = message
		item = append(item, state.Set(id, next))
		w.mu.Lock()
		w.done["sync"] = res
		w.mu.Unlock()
	case api.OpTokenCreate:
		role := cmp.Or(op.Role, state.RoleWorker)
		t := state.Token{Restricted: op.Restricted, Hash: "hash", Role: role, Made: scriptNow,
			Expires: scriptNow.Add(time.Duration(cmp.Or(op.TTL, api.TokenTTL))), By: op.Actor}
		item = append(item, state.Set("abcd2345", t))
		cluster, _ := v.Clusters.Get("cluster")
		res.Overlay = cluster.Value.Overlay
		if op.Pool {
			res.Share = "It takes any task."
		}
		res.Secret, res.Address = api.Word("gitopsd1-"+string(role)+"-root-s3cr3t-sum"), "10.0.0.1:7946"
	case api.OpTokenRemove:
		item = append(item, state.Change{Table: "tokens", Key: op.Token, Force: true})
	case api.OpAccessCreate, api.OpAccessRemove:
		change, message, err := api.ChangeAccess(v, op, scriptNow)
		if err != nil {
			return res, err
		}
		res.Message = message
		item = append(item, change...)
	case api.OpNodeRemove:
		id, err := api.FindNode(v, op.Node)
		if err != nil {
			return res, err
		}
		if _, tasks := v.Tasks.Get("shop/web.1.1"); tasks && id == "n1" && !op.Force {
			return res, api.Conflictf("alpha runs tasks: drain it first, or --force")
		}
		res.Message = "node " + op.Node + " is no node of the cluster any more"
		item = append(item, state.Change{Table: "nodes", Key: id, Force: true})
	case api.OpRotate:
		res.Message = "a new " + op.What + " is used from now on"
		if op.Force {
			res.Message = "nothing that the old authority signed is trusted any more"
		}
	case api.OpVolumeForget, api.OpVolumeRemove:
		if err := api.CheckVolume(v, op); err != nil {
			return res, err
		}
		item = append(item, state.Change{Table: "volumes", Key: op.Volume, Force: true})
		if e, _ := v.Volumes.Get(op.Volume); op.Kind == api.OpVolumeRemove && e.Value.Name == "stuck" {
			e.Value.Stuck = &state.Reason{ID: "volume.stuck", Message: "stuck could not be removed: something is mounted at /x; it is tried again"}
			item[0] = state.Set(op.Volume, e.Value)
		}
	case api.OpSourceAdd:
		s := op.SourceSpec
		item = append(item, state.Set(s.Name, state.Source{Name: s.Name, URL: s.URL, Branch: s.Branch, Interval: s.Interval, Auth: strings.Repeat("x", min(1, len(s.Token)))}))
	case api.OpSourceRemove:
		item = append(item, state.Change{Table: "sources", Key: op.Source, Force: true})
	}
	e := state.Event{Time: scriptNow, Kind: string(op.Kind), Stack: op.Stack, Service: op.Service, Source: op.Source, Actor: op.Actor, From: op.From, Reason: why}
	item = append(item, state.Set(state.EventKey(scriptNow, int(w.View().Index)), e))
	err := w.apply([]state.Item{item})
	res.Index = w.View().Index
	return res, err
}

// Backup is a text in the place of one; for some keys it breaks off, or lacks files.
func (w *world) Backup(_ context.Context, req api.BackupRequest) (api.Backup, error) {
	if !strings.HasPrefix(req.To, "age1") {
		return api.Backup{}, api.Invalidf("%q is no public key of age", req.To)
	}
	e := state.Event{Time: scriptNow, Kind: "backup", Actor: req.Actor, From: req.From, Reason: state.Reason{ID: "person", Message: "a backup is made"}}
	if err := w.apply([]state.Item{{state.Set(state.EventKey(scriptNow, int(w.View().Index)), e)}}); err != nil {
		return api.Backup{}, err
	}
	b := api.Backup{Write: func(out io.Writer) error { _, err := io.WriteString(out, "the whole cluster\n"); return err }}
	switch req.To {
	case "age1missing":
		b.Missing = 2
	case "age1broken":
		b.Write = func(out io.Writer) error {
			_, err := io.WriteString(out, strings.Repeat("the beginning", 10_000))
			return errors.Join(err, errors.New("the disk is gone"))
		}
	}
	return b, nil
}

func (w *world) Usage(_ context.Context, stack string) ([]api.ContainerUse, error) {
	return slices.DeleteFunc(slices.Clone(w.usage), func(u api.ContainerUse) bool { return u.Stack != stack }), nil
}

func (w *world) Drift(_ context.Context, stack string) ([]api.TaskDrift, error) {
	var out []api.TaskDrift
	for _, d := range w.drift {
		if stack == "" || d.Stack == stack {
			out = append(out, d)
		}
	}
	return out, nil
}

func (w *world) Logs(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	_, known := w.View().Tasks.Get(q.Task)
	if q.Task != "" && !known && !slices.ContainsFunc(w.logs, func(l api.LogLine) bool { return l.Task == q.Task }) {
		return api.NotFoundf("task", q.Task, nil)
	}
	for _, l := range w.logs {
		if q.Task != "" && l.Task != q.Task || q.Service != "" && !strings.HasPrefix(l.Task, q.Stack+"/"+q.Service+".") || l.Time.Before(q.Since) {
			continue
		}
		if err := line(l); err != nil {
			return err
		}
	}
	if q.Follow {
		w.mu.Lock()
		w.watched = true
		w.mu.Unlock()
		<-ctx.Done()
	}
	return ctx.Err()
}

func (w *world) Exec(_ context.Context, req api.ExecRequest, s api.ExecStreams) (int, error) {
	if req.Command[0] == "missing" {
		return 0, errors.New("the container has no command missing")
	}
	_, _ = io.WriteString(s.Stdout, strings.Join(req.Command, " ")+"\n"+w.exec.Stdout)
	if s.Stdin != nil && req.TTY { // a terminal has no end: take a line
		line, _ := bufio.NewReader(s.Stdin).ReadString('\n')
		_, _ = fmt.Fprintf(s.Stdout, "%s at %dx%d\n", strings.TrimSpace(line), req.Size.Columns, req.Size.Rows)
	} else if s.Stdin != nil {
		_, _ = io.Copy(s.Stdout, s.Stdin)
	}
	if s.Stderr != nil {
		_, _ = io.WriteString(s.Stderr, w.exec.Stderr)
	}
	return w.exec.Code, nil
}

func (w *world) Inspect(context.Context, string) (json.RawMessage, error) {
	return bytes.TrimSpace(w.inspect), nil
}

// PlanBundle answers with the canned preview, and what it was given: which stacks, and where a field was written.
func (w *world) PlanBundle(_ context.Context, b *manifest.Bundle) (api.Preview, error) {
	p := w.preview
	p.Source = b.Source
	for _, s := range b.Stacks {
		p.Steps = append(p.Steps, plan.Step{Action: plan.ActCreate, Stack: s.Name, Reason: state.Reason{ID: "revision",
			Message: fmt.Sprintf("%s in %s", plural(len(s.Services), "service"), s.Origin("").File)}})
	}
	p.Problems = b.Problems
	return p, nil
}

func (w *world) PlanRevision(_ context.Context, source, ref string) (api.Preview, error) {
	p := w.preview
	p.Source = source
	if ref == "gone" {
		return p, api.NotFoundf("branch or tag", ref, []string{"main", "gone-too"})
	}
	return p, nil
}

func (w *world) TestSource(_ context.Context, s api.SourceSpec) (api.SourceReport, error) {
	rep := w.report
	rep.Source = s.Name
	return rep, nil
}
