package discovery

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fileCase has the files of a proxy by their relative paths, and the expected result as "want".
type fileCase map[string]string

func loadFileCases(t testing.TB, program string) map[string]fileCase {
	t.Helper()
	archive, err := txtar.ParseFile("testdata/" + program + ".txtar")
	if err != nil {
		t.Fatal(err)
	}
	cases := map[string]fileCase{}
	for _, f := range archive.Files {
		name, file, _ := strings.Cut(f.Name, "/")
		if cases[name] == nil {
			cases[name] = fileCase{}
		}
		cases[name][file] = string(f.Data)
	}
	return cases
}

// discover returns the hosts in the format of "want". Only Traefik needs a known image.
func (c fileCase) discover(program string) string {
	container := manifest.Container{Name: "proxy", Image: "built/edge-proxy", Mounts: []manifest.Mount{{Digest: "1"}}}
	container.Env = map[string]string{"DOMAIN": "test", "ZONE": "hidden"}
	if program == traefik {
		container.Image = traefik
	}
	spec := manifest.Service{Containers: []manifest.Container{container}, Sensitive: []string{"containers[proxy].env.ZONE"}}
	files := func(manifest.Mount) map[string]string {
		texts := map[string]string{}
		for name, text := range c {
			texts["/conf/"+name] = text
		}
		return texts
	}
	var lines []string
	for _, h := range readProxyFiles(&spec, files).hosts {
		line := h.name()
		if h.upstream.host != "" {
			line += fmt.Sprintf(" %s:%d", h.upstream.host, h.upstream.port)
		}
		lines = append(lines, line)
	}
	for range Warnings(&manifest.Stack{}, &spec, files) {
		lines = append(lines, "warning")
	}
	return sortedLines(lines)
}

func sortedLines(lines []string) string {
	return strings.Join(slices.Sorted(slices.Values(lines)), "\n") + "\n"
}

func TestHostsInFiles(t *testing.T) {
	for _, program := range []string{caddy, traefik, "nginx"} {
		for name, c := range loadFileCases(t, program) {
			t.Run(program+"/"+name, func(t *testing.T) {
				if got := c.discover(program); got != c["want"] {
					t.Errorf("got\n%swant\n%s", got, c["want"])
				}
			})
		}
	}
}

// The leader reads whatever is committed, so no text may make it panic.
func FuzzProxyFiles(f *testing.F) {
	for _, program := range []string{caddy, traefik, "nginx"} {
		for _, c := range loadFileCases(f, program) {
			for _, text := range c {
				f.Add(text)
			}
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		c := fileCase{"Caddyfile": text, "a.conf": text, "a.yml": text, "a.toml": text}
		if first, second := c.discover(traefik), c.discover(traefik); first != second {
			t.Errorf("got\n%sand then\n%s", first, second)
		}
	})
}
