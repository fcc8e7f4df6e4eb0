package gossip

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"
)

// The files are read from top to bottom:
//
//	new worker               a new detector n0, of a server without the word
//	known n1 [inc=2] [worker], and expected likewise
//	run 3s [beats=n1,n2] [every=500ms]
//	                         ticks for so long; before each one a heartbeat of each of beats arrives. What changes and what is sent besides beats is shown
//	stop 10s                 so much time without a tick
//	recv kind from [inc=] [seq=] [about=] [aboutinc=] [aboutseq=] [age=]
//	vanished n1, forget n1, goodbye, state
func TestDetector(t *testing.T) {
	datadriven.Walk(t, "testdata/detector", func(t *testing.T, path string) {
		s := &script{}
		datadriven.RunTest(t, path, s.run)
	})
}

type script struct {
	d   *detector
	now time.Duration
	seq map[string]uint64
	out strings.Builder
}

func (s *script) run(t *testing.T, td *datadriven.TestData) string {
	s.out.Reset()
	num := func(key string, or uint64) uint64 {
		if !td.HasArg(key) {
			return or
		}
		n, err := strconv.ParseUint(s.arg(td, key), 10, 64)
		if err != nil {
			td.Fatalf(t, "%s: %v", key, err)
		}
		return n
	}
	span := func(text string) time.Duration {
		d, err := time.ParseDuration(text)
		if err != nil {
			td.Fatalf(t, "%v", err)
		}
		return d
	}
	first := ""
	if len(td.CmdArgs) > 0 {
		first = td.CmdArgs[0].Key
	}
	switch td.Cmd {
	case "new":
		s.d, s.now, s.seq = newDetector("n0", 1, LAN, first != "worker"), 0, map[string]uint64{}
	case "known":
		s.d.known(s.now, first, num("inc", 1), !td.HasArg("worker"))
		s.show(nil)
	case "expected":
		s.d.expected(s.now, first, num("inc", 1), !td.HasArg("worker"))
		s.show(nil)
	case "stop":
		s.now += span(first)
	case "run":
		var beats []string
		if td.HasArg("beats") {
			beats = strings.Split(s.arg(td, "beats"), ",")
		}
		every := s.d.timing.Beat
		if td.HasArg("every") {
			every = span(s.arg(td, "every"))
		}
		for end := s.now + span(first); s.now < end; {
			s.now += every
			for _, id := range beats {
				s.seq[id]++
				s.show(s.d.receive(s.now, message{kind: beat, from: id, incarnation: s.d.peers[id].incarnation, seq: s.seq[id]}))
			}
			s.show(s.d.tick(s.now))
		}
	case "recv":
		m := message{from: td.CmdArgs[1].Key, about: s.arg(td, "about"), aboutIncarnation: num("aboutinc", 1), aboutSeq: num("aboutseq", 0)}
		for k := beat; k < kinds; k++ {
			if k.String() == first {
				m.kind = k
			}
		}
		if td.HasArg("age") {
			m.age = span(s.arg(td, "age"))
		}
		m.incarnation = num("inc", 1)
		m.seq = num("seq", s.seq[m.from]+1)
		s.seq[m.from] = max(s.seq[m.from], m.seq)
		s.show(s.d.receive(s.now, m))
	case "vanished":
		s.d.vanished(s.now, first)
		s.show(nil)
	case "forget":
		s.d.forget(first)
		s.show(nil)
	case "goodbye":
		s.show(s.d.goodbye())
	case "state":
		for _, id := range s.d.order {
			p := s.d.peers[id]
			fmt.Fprintf(&s.out, "%s/%d %s since %s\n", id, p.incarnation, p.state, p.since)
		}
	default:
		td.Fatalf(t, "unknown command %s", td.Cmd)
	}
	if s.out.Len() == 0 {
		return "nothing\n"
	}
	return s.out.String()
}

func (s *script) arg(td *datadriven.TestData, key string) string {
	for _, a := range td.CmdArgs {
		if a.Key == key && len(a.Vals) > 0 {
			return strings.Join(a.Vals, ",")
		}
	}
	return ""
}

// show writes what changed and what is sent, but for heartbeats.
func (s *script) show(sent []message) {
	for _, c := range s.d.drain() {
		fmt.Fprintf(&s.out, "%s: %s/%d is %s\n", s.now, c.id, c.incarnation, c.state)
	}
	for _, m := range sent {
		switch m.kind {
		case beat:
		case ask:
			fmt.Fprintf(&s.out, "%s:   ask %s of %s\n", s.now, m.to, m.about)
		case relay:
			fmt.Fprintf(&s.out, "%s:   relay to %s: %s/%d said %d, %s ago\n", s.now, m.to, m.about, m.aboutIncarnation, m.aboutSeq, m.age)
		default:
			fmt.Fprintf(&s.out, "%s:   %s to %s\n", s.now, m.kind, m.to)
		}
	}
}

// A member is never called gone while somebody who answers hears it, whatever is lost short of everything for Timing.Gone, and however late this process runs.
func TestNoFalseAlarm(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDetector("n0", 1, LAN, true)
		for _, id := range []string{"n1", "n2", "n3"} {
			d.known(0, id, 1, true)
		}
		var now, heard time.Duration // the latter of n1, here or elsewhere
		seq := map[string]uint64{}
		quiet := rapid.IntRange(0, 9).Draw(t, "quietness of n1")
		for range rapid.IntRange(1, 200).Draw(t, "ticks") {
			late := time.Duration(0)
			if rapid.IntRange(0, 9).Draw(t, "late") == 0 {
				late = time.Duration(rapid.IntRange(1, 20000).Draw(t, "by ms")) * time.Millisecond
			}
			now += LAN.Beat + late
			if late > 2*LAN.Beat {
				heard += late // no time in which n1 could be heard
			}
			for _, id := range []string{"n1", "n2", "n3"} {
				seq[id]++
				if id != "n1" || rapid.IntRange(0, 9).Draw(t, "direct") >= quiet {
					d.receive(now, message{kind: beat, from: id, incarnation: 1, seq: seq[id]})
					if id == "n1" {
						heard = now
					}
				}
			}
			for _, m := range d.tick(now) {
				if m.kind != ask || m.about != "n1" || rapid.Bool().Draw(t, "lost") {
					continue
				}
				seq[m.to]++
				age := time.Duration(rapid.IntRange(0, 400).Draw(t, "age")) * time.Millisecond
				d.receive(now, message{kind: relay, from: m.to, incarnation: 1, seq: seq[m.to], about: "n1", aboutIncarnation: 1, aboutSeq: seq["n1"], age: age})
				heard = max(heard, now-age)
			}
			if d.peers["n1"].state == Gone && now-heard < LAN.Gone {
				t.Fatalf("n1 is gone at %s and was heard of at %s", now, heard)
			}
			for _, id := range []string{"n2", "n3"} {
				if s := d.peers[id].state; s == Gone {
					t.Fatalf("%s is %s at %s although it is heard each beat", id, s, now)
				}
			}
		}
	})
}

// A dead member is gone after Timing.Gone and two beats more, whatever old messages are sent again, by whomever.
func TestTheDeadAreGone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDetector("n0", 1, LAN, true)
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			d.known(0, id, 3, true)
		}
		seq := map[string]uint64{}
		var now time.Duration
		say := func(m message) {
			seq[m.from]++
			m.incarnation, m.seq = 3, seq[m.from]
			d.receive(now, m)
		}
		for range rapid.IntRange(1, 30).Draw(t, "beats") {
			now += LAN.Beat
			for _, id := range ids {
				say(message{kind: beat, from: id})
			}
			d.tick(now)
		}
		died, last := now, seq["n1"]
		for now < died+LAN.Gone+2*LAN.Beat {
			now += LAN.Beat
			say(message{kind: beat, from: "n2"})
			say(message{kind: beat, from: "n3"})
			for range rapid.IntRange(0, 5).Draw(t, "replays") {
				kind := rapid.SampledFrom([]kind{beat, probe, ask, relay}).Draw(t, "kind")
				old := message{kind: kind, from: "n1", about: "n2", incarnation: rapid.Uint64Range(0, 2).Draw(t, "older run"), seq: rapid.Uint64().Draw(t, "seq")}
				if rapid.Bool().Draw(t, "same run") {
					old.incarnation, old.seq = 3, rapid.Uint64Range(0, last).Draw(t, "said before")
				}
				d.receive(now, old)
				say(message{
					kind: relay, from: "n2", about: "n1", aboutIncarnation: rapid.Uint64Range(0, 3).Draw(t, "of run"),
					aboutSeq: rapid.Uint64Range(0, last).Draw(t, "told"), age: 0,
				})
			}
			d.tick(now)
		}
		if s := d.peers["n1"].state; s != Gone {
			t.Fatalf("%s after it died it is %s", now-died, s)
		}
	})
}

// Each round asks others, so that one cut more does not hide a node.
func TestOthersAreAskedInTurn(t *testing.T) {
	d := newDetector("n0", 1, LAN, true)
	for i := range 8 {
		d.known(0, fmt.Sprintf("n%d", i+1), 1, true)
	}
	asked := map[string]int{}
	for round := range 7 {
		picked := d.pickPeers("n1", round)
		if len(picked) != indirectChecks || slices.Contains(picked, "n1") {
			t.Errorf("round %d asks %v", round, picked)
		}
		for _, id := range picked {
			asked[id]++
		}
	}
	if len(asked) != 7 {
		t.Errorf("asked in seven rounds: %v", asked)
	}
}
