package state

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file writes the objects that a rollout changes at each step: the service and its tasks. It makes the bytes that [manifest.Canonical] makes, and names each field where that asks
// reflection, which took a fourth of the time to decide many rollouts.

// written is an object as the log has it.
func written[T Object](obj *T) []byte {
	var room [1024]byte // most have room in it: one copy is all that they leave to collect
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
	w = w.key("id").text(t.ID).key("stack").text(t.Stack).key("service").text(t.Service).key("slot").number(t.Slot).key("gen").number(t.Gen)
	w = w.key("node").text(t.Node).key("spec").text(t.Spec).key("revision").revision(t.Revision)
	w = w.rare("restart", t.Restart != 0, t.Restart).key("desired").text(string(t.Desired))
	w = w.textsIfSet("images", t.Images).textsIfSet("addrs", t.Addrs)
	w = w.key("made").time(t.Made).timeIfSet("done", t.Done).key("why").reason(t.Why).reasonIfSet("stopWhy", t.StopWhy)
	w = w.timeIfSet("tick", t.Tick).textIfSet("request", t.Request).reasonIfSet("end", t.End).timeIfSet("ended", t.Ended)
	return append(w, '}')
}

func (w writer) service(s *Service) writer {
	w = append(w, '{')
	w = w.key("target").text(s.Target).key("revision").revision(s.Revision).textIfSet("stable", s.Stable).revisionIfSet("stableRevision", s.StableRevision)
	w = w.rare("kept", s.Kept != nil, s.Kept).textIfSet("step", string(s.Step)).timeIfSet("started", s.Started).rare("failed", len(s.Failed) > 0, s.Failed)
	w = w.textIfSet("bad", s.Bad).revisionIfSet("badRevision", s.BadRevision).rare("along", s.Along, true).rare("aside", len(s.Aside) > 0, s.Aside)
	w = w.textIfSet("instead", s.Instead).numberIfSet("stage", s.Stage).timeIfSet("stageAt", s.StageAt).rare("metrics", len(s.Metrics) > 0, s.Metrics)
	w = w.rare("halted", s.Halted != nil, s.Halted).reasonIfSet("reason", s.Reason).rare("restart", s.Restart != 0, s.Restart).rare("after", len(s.After) > 0, s.After)
	w = w.rare("removing", s.Removing, true).rare("watches", s.Watches, true).numberIfSet("gen", s.Gen).rare("ports", len(s.Ports) > 0, s.Ports)
	w = w.rare("ticks", s.Ticks != nil, s.Ticks).rare("asked", s.Asked != nil, s.Asked).rare("scale", s.Scale != nil, s.Scale)
	if s.Balanced {
		w = append(w.key("balanced"), "true"...)
	}
	w = w.textsIfSet("vips", s.VIPs).rare("migrated", s.Migrated, true).reasonIfSet("badReason", s.BadReason)
	return append(w, '}')
}

// writer is JSON that grows.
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
			return w.other(s)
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

// rare writes a field that few objects have, if it is set.
func (w writer) rare(name string, set bool, v any) writer {
	if !set {
		return w
	}
	return w.key(name).other(v)
}

func (w writer) number(n int) writer { return strconv.AppendInt(w, int64(n), 10) }
func (w writer) other(v any) writer  { return append(w, manifest.Canonical(v)...) }

func (w writer) time(t time.Time) writer {
	out, err := t.AppendText(append(w, '"'))
	if err != nil {
		panic(fmt.Sprintf("state: write a time: %v", err)) // as Canonical does
	}
	return append(out, '"')
}

func (w writer) reason(r Reason) writer {
	return append(append(w, '{').key("id").text(r.ID).key("message").text(r.Message), '}')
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
