package main

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestVerdicts(t *testing.T) {
	cases, err := sim.VerdictCases()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel() // a command gives a stack that is down some seconds to come back
			socket := serveBackend(t, c, c.Now())
			want := exitStuck
			if c.Works {
				want = exitOK
			} else if c.End == api.EndRolledBack {
				want = exitRolledBack
			}
			for _, command := range [][]string{{"sync", "--wait"}, {"rollout", "status"}, {"rollout", "status", "--watch"}} {
				if out, code := outputOf(t, append(command, sim.SiteStack, "--socket", socket)...); code != want {
					t.Errorf("%v exits with %d, want %d:\n%s", command, code, want, out)
				}
			}
			if out, code := outputOf(t, "--socket", socket, "status", "--strict"); (code == exitOK) != c.Works {
				t.Errorf("status exits with %d:\n%s", code, out)
			}
		})
	}
}
