package operate

import (
	"strings"
	"testing"
)

func TestSecondCopyIsFoundInTheWholeCommandLine(t *testing.T) {
	words := func(line string) []string { // a script is in single quotes
		before, quoted, hasScript := strings.Cut(line, "'")
		if !hasScript {
			return strings.Fields(line)
		}
		script, after, _ := strings.Cut(quoted, "'")
		return append(append(strings.Fields(before), script), strings.Fields(after)...)
	}
	for _, c := range []struct {
		entrypoint, command string
		refused, allowed    []string // @ stands for the entrypoint
	}{
		{
			"docker-entrypoint.sh", "postgres",
			[]string{
				"@", "@ -c fsync=off", "@ postgres --single", "/bin/@ postgres", "@ @ postgres", "gosu postgres postgres",
				"@ env A=b postgres", "@ bash -e -c 'cd /; postgres 2>&1 | tee log'",
			},
			[]string{"@ psql -U postgres", "@ createdb postgres", "@ postgres --version", "@ gosu postgres psql", "@ bash"},
		},
		{"docker-entrypoint.sh", "-c fsync=off", []string{"@ postgres"}, []string{"@ psql"}},
		{"docker-entrypoint.sh postgres", "", []string{"@ ls", "postgres"}, []string{"ls"}},
		{"sh -c 'exec docker-entrypoint.sh postgres'", "", []string{"@ pg_dump", "@ --version", "postgres"}, []string{"sh"}},
		{"sh -c 'prepare; exec $@' --", "postgres", []string{"@ postgres -D x"}, []string{"@ psql"}},
		{"sh -c", "'exec postgres'", []string{"@ 'postgres -D x'"}, []string{"@ 'ls /data'"}},
		{"/init", "", []string{"@ bash"}, []string{"bash"}},
		{"headscale", "serve", []string{"@ serve -v"}, []string{"@ users list"}},
		{"", "redis-server /a.conf", []string{"redis-server /b.conf"}, []string{"redis-cli"}},
		{"", "sh -c 'manage migrate && gunicorn app'", []string{"gunicorn app"}, []string{"manage migrate"}},
		{"", "sh -c 'postgres & sleep 1; wait'", []string{"postgres"}, []string{"psql"}},
		{"", "python3 -u -m radicale", []string{"python3 -m radicale --verify"}, []string{"python3", "python3 -m pip"}},
	} {
		p := process{words(c.entrypoint), words(c.command), []string{"postgres"}, true}
		for want, lines := range map[bool][]string{true: c.refused, false: c.allowed} {
			for _, line := range lines {
				if got := p.isStartedBy(words(strings.ReplaceAll(line, "@", c.entrypoint))); got != want {
					t.Errorf("%q beside %q %q: refused = %v", line, c.entrypoint, c.command, got)
				}
			}
		}
	}
	if stopped := (process{entrypoint: []string{"/start.py"}}); stopped.isStartedBy(words("/start.py generate")) {
		t.Error("a subcommand is refused for a service that does not run")
	}
}
