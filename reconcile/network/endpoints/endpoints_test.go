package endpoints_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// service is a test input. Its tasks are written as NODE:STATE, and have the address 10.0.NODE.SLOT.
type service struct {
	tasks            string
	port             manifest.Port
	legacy, removing bool
}

// observe builds a cluster as node 1 sees it: node 3 is unreachable and node 4 is gone.
// The services are called s/a, s/b and so on.
func observe(t *testing.T, services ...service) (*state.View, []endpoints.Service) {
	t.Helper()
	o := endpoints.Observer{Node: "1", Reports: map[string]state.Report{}, Avoid: []string{"3"}}
	item := state.Item{
		state.Set("1", state.Node{}), state.Set("2", state.Node{}), state.Set("3", state.Node{}),
		state.Set("4", state.Node{Gone: &state.Gone{}}), state.Set("net", state.Network{}),
	}
	for i, s := range services {
		name := string(rune('a' + i))
		s.port.Published, s.port.Target = 80, 80
		spec := manifest.Service{Replicas: 1, Ports: []manifest.Port{s.port}, Networks: []manifest.Attachment{{Network: "net"}}}
		record := state.Service{Target: name, Balanced: !s.legacy, Removing: s.removing, Aside: []string{name + "2"}}
		item = append(item, state.Set("s/"+name, record),
			state.Set(name, state.Spec{Service: spec}), state.Set(name+"2", state.Spec{Service: spec}))
		for j, text := range strings.Fields(s.tasks) {
			node, condition, _ := strings.Cut(text, ":")
			task := state.Task{
				ID: state.TaskID("s", name, j+1, 1), Stack: "s", Service: name, Node: node, Spec: name,
				Desired: state.DesiredRun, Addrs: map[string]string{"net": fmt.Sprintf("10.0.%s.%d", node, j+1)},
			}
			report := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}
			switch condition {
			case "starting", "unhealthy", "unready":
				report.Health, task.Done = state.Health(condition), time.Unix(1, 0).UTC()
			case "created", "failed", "complete":
				report = state.Report{Phase: state.Phase(condition)}
			case "never-passed":
				report.Health, report.Reason.Cause.Code = state.HealthStarting, state.CauseNeverPassed
			case "closed":
				report.Sockets = &state.Sockets{}
			case "stopping":
				task.Desired = state.DesiredStop
			case "listening":
				report.Sockets = &state.Sockets{Open: []string{"80/tcp", "80/udp"}}
			case "half-open":
				report.Sockets = &state.Sockets{Open: []string{"80/udp"}}
			case "keeps-udp", "keeps-all":
				task.Desired = state.DesiredStop
				report = state.Report{Phase: state.PhaseStopping, Keeps: state.Traffic(strings.TrimPrefix(condition, "keeps-"))}
			case "aside":
				task.Spec += "2"
			}
			if o.Reports[task.ID] = report; condition == "just-failed" {
				o.Reports[task.ID] = state.Report{Phase: state.PhaseFailed}
			}
			item = append(item, state.Set(task.ID, task), state.Set(task.ID, report))
		}
	}
	s := statetest.New()
	if _, err := s.Try(time.Time{}, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	return s.View(), endpoints.Services(s.View(), o)
}

func TestResolve(t *testing.T) {
	for s, want := range map[service]string{
		{tasks: "1:ready 2:ready 2:starting"}:                       "[10.0.1.1 10.0.2.2]",
		{tasks: "1:unhealthy 2:starting 1:created"}:                 "[10.0.2.2]",
		{tasks: "1:unhealthy 1:created"}:                            "[10.0.1.1]",
		{tasks: "1:created"}:                                        "[10.0.1.1]",
		{tasks: "1:stopping 1:aside 1:unready 2:failed 2:complete"}: "[]",
		{tasks: "1:just-failed 4:ready"}:                            "[]",
		{tasks: "3:ready 2:ready"}:                                  "[10.0.2.2]",
		{tasks: "3:ready"}:                                          "[10.0.3.1]",
		{tasks: "1:starting 1:created 2:unhealthy", legacy: true}:   "[]",
		{tasks: "1:ready 3:ready", legacy: true}:                    "[10.0.1.1]",
	} {
		_, all := observe(t, s)
		if got := fmt.Sprint(endpoints.Addrs(endpoints.Resolve(all[0].Tasks), "net")); got != want {
			t.Errorf("%s: got %s, want %s", s.tasks, got, want)
		}
	}
}

func TestPublish(t *testing.T) {
	host, bound, udp := manifest.Port{Mode: "host"}, manifest.Port{HostIP: "127.0.0.1"}, manifest.Port{Protocol: "udp"}
	local, remote := service{tasks: "1:ready"}, service{tasks: "2:ready"}
	for name, c := range map[string]struct {
		services []service
		want     string
	}{
		"forwards":              {[]service{remote}, "s/a [10.0.2.1]"},
		"prefers local tasks":   {[]service{{tasks: "1:ready 2:ready"}}, "s/a [10.0.1.1]"},
		"local task not ready":  {[]service{{tasks: "1:starting 2:ready"}}, "s/a [10.0.2.2]"},
		"all fail their check":  {[]service{{tasks: "1:unhealthy 1:never-passed 1:starting"}}, "s/a [10.0.1.1 10.0.1.2]"},
		"only remote, failing":  {[]service{{tasks: "2:unhealthy 3:unhealthy"}}, "s/a [10.0.2.1]"},
		"one passes its check":  {[]service{{tasks: "1:unhealthy 2:ready"}}, "s/a [10.0.2.2]"},
		"readiness check fails": {[]service{{tasks: "1:unready"}}, "s/a []"},
		"not listening yet":     {[]service{{tasks: "1:closed 2:ready"}}, "s/a [10.0.2.2]"},
		"one port not open yet": {[]service{{tasks: "1:half-open 2:listening"}}, "s/a [10.0.2.2]"},
		"its other port":        {[]service{{tasks: "1:half-open 2:listening", port: udp}}, "s/a [10.0.1.1]"},
		"stopping, UDP":         {[]service{{tasks: "2:keeps-udp 1:created", port: udp}}, "s/a [10.0.2.1]"},
		"stopping, TCP":         {[]service{{tasks: "2:keeps-udp 1:created"}}, "s/a []"},
		"still accepting":       {[]service{{tasks: "2:keeps-all 1:closed"}}, "s/a [10.0.2.1]"},
		"another one serves":    {[]service{{tasks: "1:keeps-all 2:listening"}}, "s/a [10.0.2.2]"},
		"but not on this node":  {[]service{{tasks: "1:keeps-all 2:listening", port: host}}, "s/a [10.0.1.1]"},
		"stopping, unreachable": {[]service{{tasks: "3:keeps-all 4:keeps-all"}}, "s/a []"},
		"host mode":             {[]service{{tasks: "1:starting 2:ready", port: host}}, "s/a []"},
		"bound to an address":   {[]service{{tasks: "2:ready", port: bound}}, ""},
		"not enabled":           {[]service{{tasks: "2:ready", legacy: true}}, ""},
		"shared":                {[]service{remote, local}, "s/b [10.0.1.1], shared by [s/a s/b]"},
		"shared, owner is down": {[]service{remote, {tasks: "1:failed"}}, "s/b [], shared by [s/a s/b]"},
		"shared with legacy":    {[]service{remote, {legacy: true}}, "shared by [s/a s/b]"},
		"shared in host mode":   {[]service{{tasks: "2:ready", port: host}, {port: host}}, ""},
		"other protocol":        {[]service{remote, {tasks: "1:ready", port: udp}}, "s/a [10.0.2.1], s/b [10.0.1.1]"},
		"rename":                {[]service{{tasks: "1:created"}, {tasks: "2:ready", removing: true}}, "s/b [10.0.2.1]"},
	} {
		v, all := observe(t, c.services...)
		var lines []string
		for _, p := range endpoints.Publish(v, all, "1") {
			lines = append(lines, fmt.Sprint(p.Service, " ", p.Backends))
		}
		for _, p := range endpoints.SharedPorts(v) {
			lines = append(lines, fmt.Sprint("shared by ", p.Services))
		}
		if got := strings.Join(lines, ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
