// Package traefik converts the Traefik labels and Nomad tags of a work tree to routes and access rules, and likewise
// the sites of nginx-proxy and caddy-docker-proxy. It returns the edited files and writes nothing.
//
// No route admits a request that Traefik refused. A router that cannot be converted also holds back those that would
// receive its requests. Where Traefik's configuration is not in the work tree, the route names an undefined access
// rule, and so admits nobody until the user defines that rule.
package traefik

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Values of Router.Outcome.
const (
	Converted = "converted"
	Closed    = "closed"    // converted, but it admits nobody until a step of Result.Steps is done
	Different = "different" // it has a route, which does not behave quite as the proxy did
	Obsolete  = "obsolete"  // Traefik's own dashboard
	Skipped   = "skipped"
)

// Router is the outcome for one Traefik router.
type Router struct {
	manifest.Pos
	Name    string   `json:"name"`
	Outcome string   `json:"outcome"`
	URLs    []string `json:"urls,omitempty"`
	Reason  string   `json:"reason,omitempty"`
}

// Result is the outcome of [Convert].
type Result struct {
	Routers []Router          `json:"routers"`
	Steps   []string          `json:"steps,omitempty"` // that the user has to take
	Files   map[string]string `json:"files,omitempty"` // new content, by path relative to the root
}

// Convert converts the stacks of gitops.yaml.
func Convert(ctx context.Context, o compose.Options) (*Result, error) {
	root, err := os.OpenRoot(o.Root)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	c := newConverter(root, o.Vars)
	c.ignored, c.settingsFile = o.Ignored, path.Join(o.Path, "gitops.yaml")
	stacks, err := c.findStacks(ctx, o)
	if err != nil {
		return nil, err
	}
	return c.convert(stacks)
}

type converter struct {
	root         *os.Root
	vars         map[string]string
	ignored      []string // by Git
	settingsFile string

	services    []*service
	proxy       proxy
	middlewares map[string]*object // by NAME@PROVIDER
	routers     []*router
	rules       map[string]bool // by name, whether a stack defined the rule before this run

	steps map[string]bool
	files map[string]string
}

func newConverter(root *os.Root, vars map[string]string) *converter {
	return &converter{
		root: root, vars: vars, middlewares: map[string]*object{}, rules: map[string]bool{},
		steps: map[string]bool{}, files: map[string]string{},
	}
}

func (c *converter) addStep(format string, args ...any) { c.steps[fmt.Sprintf(format, args...)] = true }

func (c *converter) convert(stacks []compose.StackSurvey) (*Result, error) {
	for i := range stacks {
		if err := c.readStack(&stacks[i]); err != nil {
			return nil, err
		}
	}
	c.readProxy()
	c.collectObjects()
	for _, r := range c.routers {
		if err := c.convertRouter(r); err != nil {
			r.failure = err.Error()
		}
	}
	c.readNginxSites()
	c.readCaddySites()
	c.mergePlainRouters()
	c.holdBack()
	if err := c.write(); err != nil {
		return nil, err
	}
	result := &Result{Routers: []Router{}, Files: c.files}
	for _, r := range c.routers {
		result.Routers = append(result.Routers, c.describe(r))
	}
	result.Steps = slices.Sorted(maps.Keys(c.steps))
	for _, r := range c.routers {
		step := "remove the " + r.proxy + " service in the same commit, because routes need ports 80 and 443"
		if len(c.files) > 0 && r.isRouted() && !slices.Contains(result.Steps, step) {
			result.Steps = append(result.Steps, step)
		}
	}
	return result, nil
}

func (c *converter) describe(r *router) Router {
	out := Router{Pos: r.pos, Name: r.name, Outcome: Converted}
	served := r
	if r.twin != nil {
		served, out.Reason = r.twin, "HTTP redirects to the route of "+r.twin.name
	}
	switch {
	case r.isDashboard:
		out.Outcome, out.Reason = Obsolete, "use `gitopsctl get routes` or the web UI instead of Traefik's dashboard"
		return out
	case r.twin != nil && served.isDashboard:
		out.Outcome, out.Reason = Obsolete, "it redirects to Traefik's dashboard"
		return out
	case served.failure != "":
		out.Outcome, out.Reason = Skipped, served.failure
		return out
	case len(served.awaited) > 0:
		out.Outcome, out.Reason = Closed, "it awaits "+strings.Join(served.awaited, " and ")
		out.Reason = strings.Join(append([]string{out.Reason}, served.differences...), "; also, ")
	case len(served.differences) > 0:
		out.Outcome = Different
		out.Reason = strings.Join(served.differences, "; also, ")
	}
	for _, m := range r.matches {
		scheme := "https://"
		if c.tlsOf(m.host.value) == manifest.TLSOff {
			scheme = "http://"
		}
		if m.kind == regexPath {
			m.path.raw = "~" + m.path.raw
		}
		out.URLs = append(out.URLs, scheme+m.host.raw+m.path.raw)
	}
	return out
}
