package sites_test

import (
	"strings"
	"testing"
	"time"
)

func TestCrashAfterARollbackBlamesOnlyWhatTheSiteNeeds(t *testing.T) {
	const net = " net=site@site"
	for name, c := range map[string]struct {
		words, env, other string
		isBlamed          bool
	}{
		"a neighbor":   {"", "", "web on-80:1 route=80", false},
		"a database":   {"", "", "pg postgres:15.1", false},
		"its database": {"", " env.DB_HOST=pg", "pg postgres:15.1", true},
		"a dependency": {"after=other | ", "", "web on-80:1", true},
	} {
		t.Run(name, func(t *testing.T) {
			bad := func(image string) string { return c.words + "app " + image + " route=80" + net + c.env }
			m := newMachineSite(t, stackEdits{"bad": bad("on-80:1"), "other": c.other + net})
			m.push(stackEdits{"bad": bad("crash:2"), "other": c.other + net + " env.NEW=1"}, time.Millisecond)
			m.Crashes = "bad/app"
			m.SettleFor(3*time.Minute, false)
			if strings.Contains(m.Failures(), "other") != c.isBlamed {
				t.Errorf("got %q:\n%s", m.Failures(), m.do("status", ""))
			}
		})
	}
}
