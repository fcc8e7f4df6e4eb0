package autoscale_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// world is a service that is asked about every 15 seconds.
type world struct {
	policy  manifest.Autoscale
	count   int
	changes []state.ScaleChange
	memory  autoscale.Memory
	now     time.Time
}

func (w *world) next(samples []autoscale.Sample) autoscale.Output {
	out := autoscale.Next(autoscale.Input{Policy: &w.policy, Count: w.count, Changes: w.changes, Memory: w.memory, Samples: samples, Now: w.now})
	if out.Count != w.count {
		w.changes = append(slices.Clone(w.changes), state.ScaleChange{At: w.now, By: out.Count - w.count})
	}
	w.count, w.memory = out.Count, out.Memory
	w.now = w.now.Add(15 * time.Second)
	return out
}

// Each file is one part of what a service is scaled by; where Kubernetes documents that of its HorizontalPodAutoscaler, it names the section. Commands:
//
//	service COUNT METRIC=TARGET… [min=N] [max=N] [up=WINDOW,TASKS,PERCENT%,PERIOD] [down=…]    METRIC: cpu, in percent; total, of all tasks; average
//	measure [VALUE|TROUBLE]… [missing=N] [for=D]     what is measured, of each metric, and what follows, every 15 seconds. VALUE of cpu is the mean of the tasks that have one.
func TestNext(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var w *world
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "service" {
				w = &world{policy: manifest.Autoscale{Min: 1, Max: 100, Up: manifest.DefaultUp, Down: manifest.DefaultDown}, now: epoch}
				for i, a := range d.CmdArgs {
					if i == 0 {
						w.count = number(t, a.Key)
						continue
					}
					w.setting(t, a.Key, a.Vals)
				}
				return "ok"
			}
			return w.measure(t, d)
		})
	})
}

func number(t *testing.T, text string) int {
	n, err := strconv.Atoi(strings.TrimSuffix(text, "%"))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func span(t *testing.T, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func (w *world) setting(t *testing.T, key string, vals []string) {
	switch key {
	case "min":
		w.policy.Min = number(t, vals[0])
	case "max":
		w.policy.Max = number(t, vals[0])
	case "up", "down":
		r := manifest.ScaleRule{Stabilization: manifest.Duration(span(t, vals[0])), Tasks: number(t, vals[1]), Percent: number(t, vals[2]), Period: manifest.Duration(span(t, vals[3]))}
		if key == "up" {
			w.policy.Up = r
		} else {
			w.policy.Down = r
		}
	default:
		m := manifest.ScaleMetric{Query: "q", Target: vals[0], Average: key == "average"}
		if key == "cpu" {
			m = manifest.ScaleMetric{Resource: manifest.ResourceCPU, Target: m.Target + "%"}
		}
		w.policy.Metrics = append(w.policy.Metrics, m)
	}
}

func (w *world) measure(t *testing.T, d *datadriven.TestData) string {
	var values []string
	missing, end := 0, w.now
	for _, a := range d.CmdArgs {
		switch a.Key {
		case "missing":
			missing = number(t, a.Vals[0])
		case "for":
			end = w.now.Add(span(t, a.Vals[0]))
		default:
			values = append(values, a.Key)
		}
	}
	var b strings.Builder
	last := ""
	for first := true; first || w.now.Before(end); first = false {
		samples := make([]autoscale.Sample, len(values))
		for i, v := range values {
			x, err := strconv.ParseFloat(v, 64)
			if err != nil {
				samples[i].Trouble = v
			} else if samples[i].Sum = x; w.policy.Metrics[i].Resource != "" {
				samples[i].Missing = min(missing, w.count)
				samples[i].Sum *= float64(w.count - samples[i].Missing)
			}
		}
		at, was := w.now.Sub(epoch), w.count
		out := w.next(samples)
		said := fmt.Sprintf("%d → %d", was, out.Count)
		if out.Why != "" {
			said += ": " + out.Why
		}
		if out.Trouble != "" {
			said += "; " + out.Trouble
		}
		if said != last || was != out.Count {
			fmt.Fprintf(&b, "%6s  %s\n", at, said)
		}
		last = said
	}
	return b.String()
}

// Whatever is measured, the number stays within its bounds and its rates; what is measured as its target changes nothing; and no number that the window still remembers as
// asked for is gone below.
func TestAlways(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		draw := func(name string, from, to int) int { return rapid.IntRange(from, to).Draw(rt, name) }
		rule := func(name string) manifest.ScaleRule {
			return manifest.ScaleRule{Stabilization: manifest.Duration(time.Duration(draw(name+" window", 0, 20)) * 15 * time.Second), Tasks: draw(name+" tasks", 0, 5),
				Percent: draw(name+" percent", 1, 200), Period: manifest.Duration(time.Duration(draw(name+" period", 1, 8)) * 15 * time.Second)}
		}
		target := float64(draw("target", 1, 20))
		w := world{policy: manifest.Autoscale{Min: draw("min", 0, 5), Up: rule("up"), Down: rule("down"),
			Metrics: []manifest.ScaleMetric{{Query: "q", Target: fmt.Sprint(target)}}}, now: epoch}
		w.policy.Max = w.policy.Min + draw("max", 1, 50)
		w.count = draw("count", w.policy.Min, w.policy.Max)
		type moment struct {
			at          time.Time
			count, want int
		}
		past := []moment{{epoch, w.count, w.count}}
		for range draw("rounds", 1, 40) {
			s := autoscale.Sample{Sum: float64(draw("load", 0, 1000))}
			if draw("source", 0, 9) == 0 {
				s.Trouble = "nobody answers"
			}
			was, at := w.count, w.now
			out := w.next([]autoscale.Sample{s})
			if out.Count < w.policy.Min || out.Count > w.policy.Max {
				rt.Fatalf("%d tasks, and there may be %d to %d", out.Count, w.policy.Min, w.policy.Max)
			}
			if s.Trouble != "" && out.Count != was {
				rt.Fatalf("nothing was measured, and %d tasks became %d", was, out.Count)
			}
			if on := target * float64(was); s.Sum == on && was > 0 && out.Count > was {
				rt.Fatalf("%d tasks have what they should, and became %d", was, out.Count)
			}
			if s.Trouble == "" {
				past = append(past, moment{at, out.Count, out.Memory.Advice[len(out.Memory.Advice)-1].Count})
			}
			for _, p := range past {
				if out.Count < was && p.at.After(at.Add(-w.policy.Down.Stabilization.Std())) && p.want > out.Count && p.want < was {
					rt.Fatalf("%d tasks became %d, and %d were asked for %s before", was, out.Count, p.want, at.Sub(p.at))
				}
			}
		}
		// A load that stays comes to rest, at what it needs.
		load := autoscale.Sample{Sum: float64(draw("last load", 0, 1000))}
		for range 2000 {
			w.next([]autoscale.Sample{load})
		}
		if was := w.count; w.next([]autoscale.Sample{load}).Count != was {
			rt.Fatalf("with a load that does not change, the number still does")
		}
		ratio := load.Sum / target / float64(max(w.count, 1))
		if w.count < w.policy.Max && ratio > 1.1+1e-9 || w.count > max(w.policy.Min, 1) && ratio < 0.9-1/float64(w.count) {
			rt.Fatalf("%d tasks rest with %.2f of their target each", w.count, ratio)
		}
	})
}
