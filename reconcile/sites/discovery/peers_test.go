//go:build acceptance

package discovery

import (
	"cmp"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// compareWithPeer checks that a real proxy finds the same hosts and upstreams in the files of each case.
func compareWithPeer(t *testing.T, program string, query func(t *testing.T, dir string) []string) {
	t.Setenv("DOMAIN", "test")
	for name, c := range loadFileCases(t, program) {
		if strings.HasPrefix(name, "unverified-") {
			continue
		}
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range c {
				file = filepath.Join(dir, file)
				if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			if got, want := c.discover(program), sortedLines(query(t, dir)); got != want {
				t.Errorf("got\n%sbut %s has\n%s", got, program, want)
			}
		})
	}
}

func TestHostsAgreeWithTraefik(t *testing.T) {
	hostMatcher := regexp.MustCompile(`Host\(.([\w.]+).\)`)
	compareWithPeer(t, traefik, func(t *testing.T, dir string) (lines []string) {
		data := queryTraefik(t, dir)
		for name, r := range data.Routers {
			if !strings.HasSuffix(name, "@file") {
				continue
			}
			if r.Status != "enabled" {
				lines = append(lines, "warning")
				continue
			}
			service := data.Services[strings.TrimSuffix(r.Service, "@file")+"@file"]
			if parts := service.Weighted.Services; len(parts) > 0 {
				service = data.Services[parts[0].Name+"@file"]
			}
			for _, m := range hostMatcher.FindAllStringSubmatch(r.Rule, -1) {
				lines = append(lines, m[1]+" "+strings.TrimPrefix(service.LoadBalancer.Servers[0].URL, "http://"))
			}
		}
		return lines
	})
}

type traefikData struct {
	Routers  map[string]struct{ Rule, Service, Status string }
	Services map[string]struct {
		LoadBalancer struct{ Servers []struct{ URL string } }
		Weighted     struct{ Services []struct{ Name string } }
	}
}

// queryTraefik starts Traefik with a directory, and returns what its API says once it has loaded that.
func queryTraefik(t *testing.T, dir string) (data traefikData) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	api := listener.Addr().String()
	listener.Close()
	cmd := exec.CommandContext(t.Context(), traefik, "--global.checknewversion=false", "--api.insecure",
		"--entrypoints.traefik.address="+api, "--entrypoints.web.address=127.0.0.1:0", "--providers.file.directory="+dir)
	cmd.Stdout = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	client := http.Client{Timeout: 10 * time.Second}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if response, err := client.Get("http://" + api + "/api/rawdata"); err == nil {
			json.NewDecoder(response.Body).Decode(&data)
			response.Body.Close()
		}
		for name := range data.Routers {
			if strings.HasSuffix(name, "@file") {
				return data
			}
		}
	}
	t.Fatal("Traefik has loaded no router")
	return data
}

func TestHostsAgreeWithCaddy(t *testing.T) {
	compareWithPeer(t, caddy, func(t *testing.T, dir string) (lines []string) {
		cmd := exec.CommandContext(t.Context(), caddy, "adapt", "--config", filepath.Join(dir, "Caddyfile"))
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		var config struct {
			Apps struct {
				HTTP struct {
					Servers map[string]struct{ Routes adaptedRoutes }
				}
			}
		}
		out = []byte(strings.ReplaceAll(string(out), "{env.DOMAIN}", "test")) // Caddy does that for each request
		if err := cmp.Or(err, json.Unmarshal(out, &config)); err != nil {
			t.Fatal(err)
		}
		for _, server := range config.Apps.HTTP.Servers {
			for _, name := range server.Routes.hosts() {
				lines = append(lines, strings.TrimSpace(name+" "+server.Routes.upstream(name)))
			}
		}
		return lines
	})
}

type adaptedRoutes []struct {
	Group  string
	Match  []adaptedMatcher
	Handle []struct {
		Routes    adaptedRoutes
		Upstreams []struct{ Dial string }
	}
}

type adaptedMatcher struct {
	Host, Path []string
	Header     map[string][]string
	Not        []adaptedMatcher
}

func (routes adaptedRoutes) hosts() (names []string) {
	for _, r := range routes {
		for _, m := range r.Match {
			names = append(names, m.Host...)
		}
		for _, h := range r.Handle {
			names = append(names, h.Routes.hosts()...)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, "*") })
}

// upstream returns the one for the front page of a host.
func (routes adaptedRoutes) upstream(name string) string {
	isDone := map[string]bool{}
	for _, r := range routes {
		if isDone[r.Group] || len(r.Match) > 0 && !matchesFrontPage(r.Match, name) {
			continue
		}
		isDone[r.Group] = r.Group != ""
		for _, h := range r.Handle {
			if len(h.Upstreams) > 0 {
				return h.Upstreams[0].Dial
			}
			if found := h.Routes.upstream(name); found != "" {
				return found
			}
		}
	}
	return ""
}

func matchesFrontPage(alternatives []adaptedMatcher, name string) bool {
	return slices.ContainsFunc(alternatives, func(m adaptedMatcher) bool {
		hasHost := m.Host == nil || slices.Contains(m.Host, name) || slices.Contains(m.Host, "*.test")
		hasPath := m.Path == nil || slices.Contains(m.Path, "/*")
		return hasHost && hasPath && m.Header == nil && !matchesFrontPage(m.Not, name)
	})
}
