package state

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file encodes tasks and services without reflection, which would take a quarter of the time
// to decide many rollouts. The output equals that of [manifest.Canonical].

// encodeObject returns an object's canonical JSON.
func encodeObject[T Object](obj *T) []byte {
	var room [1024]byte // most objects fit, leaving a single allocation
	switch o := any(obj).(type) {
	case *Task:
		return bytes.Clone(writer(room[:0]).task(o))
	case *Service:
		return bytes.Clone(writer(room[:0]).service(o))
	}
	return manifest.Canonical(obj)
}

func (w writer) task(t *Task) writer {
	w = append(w, '{')
	w = w.key("id").text(t.ID).key("stack").text(t.Stack).key("service").text(t.Service).key("slot").number(t.Slot).
		key("gen").number(t.Gen)
	w = w.key("node").text(t.Node).key("spec").text(t.Spec).key("revision").revision(t.Revision)
	w = w.valueIfSet("restart", t.Restart != 0, t.Restart).key("desired").text(string(t.Desired))
	w = w.textsIfSet("images", t.Images).textsIfSet("addrs", t.Addrs).valueIfSet("ports", len(t.Ports) > 0, t.Ports)
	w = w.key("made").time(t.Made).timeIfSet("done", t.Done).key("why").reason(t.Why).reasonIfSet("stopWhy", t.StopWhy)
	w = w.timeIfSet("tick", t.Tick).textIfSet("request", t.Request).reasonIfSet("end", t.End).
		timeIfSet("ended", t.Ended).valueIfSet("credentials", t.Credentials != 0, t.Credentials)
	w = w.valueIfSet("awaitsImage", t.AwaitsImage, true).
		valueIfSet("mayStartEmpty", t.MayStartEmpty, true).textIfSet("hostname", t.Hostname).textIfSet("release", t.Release)
	w = w.valueIfSet("authorized", t.IsAuthorized, true).textIfSet("backup", t.Backup)
	return append(w, '}')
}

func (w writer) service(s *Service) writer {
	w = append(w, '{')
	w = w.key("target").text(s.Target).key("revision").revision(s.Revision).textIfSet("stable", s.Stable).
		revisionIfSet("stableRevision", s.StableRevision)
	w = w.valueIfSet("kept", s.Kept != nil, s.Kept).textIfSet("step", string(s.Step)).timeIfSet("started", s.Started).
		valueIfSet("failed", len(s.Failed) > 0, s.Failed)
	w = w.textIfSet("bad", s.Bad).revisionIfSet("badRevision", s.BadRevision).valueIfSet("along", s.Along, true).
		valueIfSet("aside", len(s.Aside) > 0, s.Aside)
	w = w.textIfSet("instead", s.Instead).numberIfSet("stage", s.Stage).timeIfSet("stageAt", s.StageAt).
		valueIfSet("metrics", len(s.Metrics) > 0, s.Metrics)
	w = w.valueIfSet("halted", s.Halted != nil, s.Halted).reasonIfSet("reason", s.Reason).
		valueIfSet("restart", s.Restart != 0, s.Restart).valueIfSet("fresh", s.Fresh != 0, s.Fresh).
		valueIfSet("after", len(s.After) > 0, s.After)
	w = w.valueIfSet("removing", s.Removing, true).textIfSet("hold", string(s.Hold)).
		valueIfSet("stoppedOn", len(s.StoppedOn) > 0, s.StoppedOn).
		valueIfSet("watches", s.Watches, true).numberIfSet("gen", s.Gen).
		valueIfSet("ports", len(s.Ports) > 0, s.Ports)
	w = w.valueIfSet("ticks", s.Ticks != nil, s.Ticks).valueIfSet("asked", s.Asked != nil, s.Asked).
		valueIfSet("scale", s.Scale != nil, s.Scale)
	if s.Balanced {
		w = append(w.key("balanced"), "true"...)
	}
	w = w.textsIfSet("vips", s.VIPs).valueIfSet("migrated", s.Migrated, true).reasonIfSet("badReason", s.BadReason)
	w = w.textIfSet("asleep", s.Asleep).valueIfSet("baseline", s.Baseline != nil, s.Baseline).reasonIfSet("down", s.Down).
		timeIfSet("downSince", s.DownSince).reasonIfSet("unrotated", s.Unrotated)
	if len(s.NamedVIPs) > 0 { // valueIfSet would allocate for every service
		w = w.key("namedVIPs").value(s.NamedVIPs)
	}
	w = w.textIfSet("former", s.Former)
	if len(s.Withheld) > 0 {
		w = w.key("withheld").value(s.Withheld)
	}
	w = w.valueIfSet("awaitsCaller", s.AwaitsCaller, true)
	if !s.Probation.equal(Probation{}) {
		w = w.key("probation").value(s.Probation)
	}
	w = w.textIfSet("waivedCheck", s.WaivedCheck)
	if len(s.AcceptedPorts) > 0 {
		w = w.key("acceptedPorts").value(s.AcceptedPorts)
	}
	w = w.valueIfSet("mayMigrate", s.MayMigrate, true)
	w = w.valueIfSet("skipsSteps", s.SkipsSteps, true)
	w = w.textIfSet("formerStable", s.FormerStable)
	w = w.numberIfSet("placed", s.Placed)
	w = w.textIfSet("failedStable", s.FailedStable).valueIfSet("review", s.Review != nil, s.Review)
	w = w.numberIfSet("lastDownSeconds", s.LastDownSeconds)
	if !s.Gap.equal(&Gap{}) {
		w = w.key("gap").value(s.Gap)
	}
	if len(s.Sharers) > 0 {
		w = w.key("sharers").value(s.Sharers)
	}
	w = w.valueIfSet("undone", s.IsUndone, true).valueIfSet("served", s.HasServed, true)
	w = w.timeIfSet("interruptedAt", s.InterruptedAt)
	return append(w, '}')
}

// writer appends JSON to a buffer.
type writer []byte

func (w writer) key(name string) writer {
	if w[len(w)-1] != '{' {
		w = append(w, ',')
	}
	return append(append(append(w, '"'), name...), '"', ':')
}

func (w writer) text(s string) writer {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return w.value(s)
		}
	}
	return append(append(append(w, '"'), s...), '"')
}

func (w writer) textsIfSet(name string, m map[string]string) writer {
	if len(m) == 0 {
		return w
	}
	w = append(w.key(name), '{')
	for _, k := range Keys(m) {
		if w[len(w)-1] != '{' {
			w = append(w, ',')
		}
		w = append(w.text(k), ':').text(m[k])
	}
	return append(w, '}')
}

// valueIfSet writes a field that few objects have, if it is set.
func (w writer) valueIfSet(name string, set bool, v any) writer {
	if !set {
		return w
	}
	return w.key(name).value(v)
}

func (w writer) number(n int) writer { return strconv.AppendInt(w, int64(n), 10) }
func (w writer) value(v any) writer  { return append(w, manifest.Canonical(v)...) }

func (w writer) time(t time.Time) writer {
	out, err := t.AppendText(append(w, '"'))
	if err != nil {
		panic(fmt.Sprintf("state: write a time: %v", err)) // as Canonical does
	}
	return append(out, '"')
}

func (w writer) reason(r Reason) writer {
	w = append(w, '{').key("id").text(r.ID).key("message").text(r.Message)
	if r.Cause != (Cause{}) { // valueIfSet would allocate for every reason
		w = w.key("cause").value(r.Cause)
	}
	return append(w.textIfSet("next", r.Next), '}')
}

func (w writer) revision(r manifest.Revision) writer {
	return append(append(w, '{').textIfSet("ref", r.Ref).textIfSet("commit", r.Commit), '}')
}

func (w writer) textIfSet(name, s string) writer {
	if s == "" {
		return w
	}
	return w.key(name).text(s)
}

func (w writer) numberIfSet(name string, n int) writer {
	if n == 0 {
		return w
	}
	return w.key(name).number(n)
}

func (w writer) timeIfSet(name string, t time.Time) writer {
	if t.IsZero() {
		return w
	}
	return w.key(name).time(t)
}

func (w writer) reasonIfSet(name string, r Reason) writer {
	if r == (Reason{}) {
		return w
	}
	return w.key(name).reason(r)
}

func (w writer) revisionIfSet(name string, r manifest.Revision) writer {
	if r == (manifest.Revision{}) {
		return w
	}
	return w.key(name).revision(r)
}
