package worker

import (
	"strings"
	"testing"
)

func TestCommandThatNamesTheEntrypoint(t *testing.T) {
	for _, c := range []struct{ entrypoint, command, want string }{
		{"docker-entrypoint.sh", "docker-entrypoint.sh postgres", "postgres"},
		{"docker-entrypoint.sh", "/usr/local/bin/docker-entrypoint.sh postgres -p 1", "postgres -p 1"},
		{"docker-entrypoint.sh", "psql -l", "psql -l"},
		{"tini -- start.sh", "tini -- start.sh serve", "serve"},
		{"python app.py", "python manage.py migrate", "python manage.py migrate"},
		{"python app.py", "python", "python"},
		{"", "postgres", "postgres"},
	} {
		got := strings.Join(withoutEntrypoint(strings.Fields(c.command), strings.Fields(c.entrypoint)), " ")
		if got != c.want {
			t.Errorf("%q with the entrypoint %q: got %q, want %q", c.command, c.entrypoint, got, c.want)
		}
	}
}
