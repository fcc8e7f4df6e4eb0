package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestHTTPRouteKeepsItsOrder(t *testing.T) {
	rule := func(backend, path, header, value string) string {
		return fmt.Sprintf("matches: [{path: {value: %s}, headers: [{name: %s, value: %s}]}], backendRefs: [{name: %s, port: 81}]",
			path, header, value, backend)
	}
	route := func(name string, rules ...string) string { return httpRoute(name, "", strings.Join(rules, "}, {")) }
	first := rule("v2", "/a", "x", "a")
	second := rule("v1", "/a/", "z", "a")
	for name, c := range map[string]struct{ objects, want, note string }{
		"tie":            {objects: route("a", first, second), want: "v1=1 v2=0"},
		"other value":    {objects: route("a", first, rule("v1", "/a", "X", "b")), want: "v1=0 v2=0"},
		"other path":     {objects: route("a", first, rule("v1", "/b", "z", "a")), want: "v1=0 v2=0"},
		"first name":     {objects: route("a", first, second, rule("v1", "/a", "x", "b")), want: "v1=1 v1=2 v2=0"},
		"repeated":       {objects: route("a", first, rule("v1", "/a", "X", "a")), want: "v2=0", note: "repeats an earlier match"},
		"in two objects": {objects: route("a", first, second) + route("b", second), want: "v1=1 v2=0"},
		"no weight": {objects: route("a", strings.Replace(first, "port: 81", "port: 81, weight: 0", 1), second),
			want: "v1=0", note: "only weights of 0"},
		"two workloads": {objects: route("a", "backendRefs: [{name: api, port: 80}]"), want: "v1=0 v2=0"},
	} {
		t.Run(name, func(t *testing.T) {
			b := load(t, manifests(t, "", twoVersions("")+c.objects))
			if len(b.Stacks) != 1 || len(b.Problems) != min(1, len(c.note)) || !strings.Contains(problemsOf(b), c.note) {
				t.Fatalf("want the note %q, got\n%s", c.note, problemsOf(b))
			}
			var got []string
			for _, s := range b.Stacks[0].Services {
				for _, r := range s.Routes {
					got = append(got, fmt.Sprint(s.Name, "=", r.Order))
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %v, want %s", got, c.want)
			}
		})
	}
}

func TestHTTPRouteAddsHeaders(t *testing.T) {
	withFilters := func(added string) string {
		return twoVersions("") + httpRoute("a", "", "backendRefs: [{name: v1, port: 81}], filters: ["+
			"{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: b}], add: [{name: "+added+", value: d}]}}, "+
			"{type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: set-cookie, value: e}]}}]")
	}
	b := load(t, manifests(t, "", withFilters("c")))
	if len(b.Stacks) != 1 {
		t.Fatal(problemsOf(b))
	}
	f := b.Stacks[0].Services[0].Routes[0].Filters
	got := fmt.Sprint(f.RequestHeaders, f.AddRequestHeaders, f.ResponseHeaders, f.AddResponseHeaders)
	if want := "map[A:b] map[C:d] map[] map[Set-Cookie:e]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if b = load(t, manifests(t, "", withFilters("host"))); !strings.Contains(problemsOf(b), "only one Host header") {
		t.Errorf("an added Host has the problems\n%s", problemsOf(b))
	}
}
