package adopt

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// newEjection returns the ejection of a stack shop from a checkout with some files.
func newEjection(t *testing.T, files map[string]string) (*Ejection, *leaving) {
	root := resolve(t.TempDir())
	tree := fstest.MapFS{".git/HEAD": {}, "shop/compose.yaml": {}}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if err := os.CopyFS(root, tree); err != nil {
		t.Fatal(err)
	}
	l := &leaving{name: "shop", project: "shop", dir: filepath.Join(root, "shop")}
	l.inputs.Dir = "shop"
	l.inputs.Files = []string{"shop/compose.yaml"}
	l.inputs.Stack = &manifest.Stack{}
	a := &Adoption{Options: Options{Logf: t.Logf}, dataRoot: filepath.Join(root, "node"), host: &host{}}
	return &Ejection{Adoption: a, Root: root, leaving: []*leaving{l}}, l
}

func readAll(t *testing.T, pattern string) (text string) {
	names, _ := filepath.Glob(pattern)
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text += string(data)
	}
	return text
}

func TestEjectedValuesStayOutOfGit(t *testing.T) {
	placeholder := manifest.Placeholder("stack:", "KEY")
	stored := &api.DepartingValues{
		Variables: manifest.SealedValues{placeholder: "sealed"},
	}
	const line, private, aside = "KEY=\"sealed\"\n", valuesDir + "/shop/", "shop/" + asideDir + "/"
	variable := func(l *leaving) { l.inputs.Variables = map[string]string{"KEY": placeholder} }
	envFile := func(l *leaving) {
		l.inputs.EnvFiles = map[string][]render.EnvFile{"web": {{File: "shop/web.env", Values: map[string]string{"KEY": placeholder}}}}
	}
	const overridden = "-f compose.yaml -f ../" + private + "override"
	for name, c := range map[string]struct {
		inputs      func(*leaving)
		isIgnored   bool
		files, want map[string]string
		flags       string
	}{
		"no values":   {func(*leaving) {}, false, nil, map[string]string{"shop/.env": ""}, ""},
		"absent .env": {variable, true, nil, map[string]string{"shop/.env": line}, ""},
		"same .env": {variable, true, map[string]string{"shop/.env": "KEY=sealed # mine"},
			map[string]string{"shop/.env": "KEY=sealed # mine", aside + ".env*": ""}, ""},
		"stale .env": {variable, true, map[string]string{"shop/.env": "KEY=old"},
			map[string]string{"shop/.env": line, aside + ".env.before-eject-*": "KEY=old"}, ""},
		"committed .env": {variable, false, map[string]string{"shop/.env": "A=1"},
			map[string]string{"shop/.env": "A=1", private + "variables": line, valuesDir + "/.gitignore": "*\n"},
			"--env-file ../" + private + "variables"},
		"ignored env_file":   {envFile, true, nil, map[string]string{"shop/web.env": line}, ""},
		"unignored env_file": {envFile, false, nil, map[string]string{"shop/web.env": "", private + "web.env": line}, overridden},
	} {
		t.Run(name, func(t *testing.T) {
			e, l := newEjection(t, c.files)
			c.inputs(l)
			l.values = planValues(l, checkout{e.Root, func(string) bool { return c.isIgnored }}, stored, map[string]string{})
			for range 2 {
				if err := e.writeValues(l); err != nil {
					t.Fatal(err)
				}
			}
			for pattern, want := range c.want {
				if got := readAll(t, filepath.Join(e.Root, pattern)); got != want {
					t.Errorf("%s: got %q, want %q", pattern, got, want)
				}
			}
			for _, f := range l.values.files {
				if info, err := os.Stat(f.path); err != nil || info.Mode() != 0o600 {
					t.Errorf("%s is not private: %v, %v", f.path, info, err)
				}
			}
			if got := strings.Join(l.composeFlags(), " "); got != c.flags {
				t.Errorf("got the flags %q, want %q", got, c.flags)
			}
		})
	}
}

func TestFormattedVariablesAreReadBack(t *testing.T) {
	want := map[string]string{"EMPTY": "", "HASH": `$2y$05$a${B}`, "QUOTES": `"a" 'b' \n \" #c \`, "LINES": " a\r\nb\n"}
	got := map[string]string{}
	if err := compose.ParseVars(".env", formatVariables(want), got); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}

func decodeModel(t *testing.T, text string) (model composeModel) {
	if err := json.Unmarshal([]byte(text), &model); err != nil {
		t.Fatal(err)
	}
	return model
}

func TestCompareModel(t *testing.T) {
	web := api.ContainerLayout{Image: "app:2", Process: &api.ProcessLayout{Env: map[string]string{"KEY": manifest.Hash("secret")}}}
	l := &leaving{}
	l.Layout.Containers = map[string]api.ContainerLayout{"web": web}
	for services, want := range map[string]string{
		`"web": {"image": "docker.io/library/app:2", "environment": {"KEY": "secret"}}`: "[] []",
		`"web": {"image": "app:1", "environment": {"KEY": "secret"}}`:                   "[service web runs app:2, but Compose would run app:1] []",
		`"web": {"image": "app:2", "environment": {"KEY": "other", "NEW": "1"}}`: "[] [service web would get the new variable NEW " +
			"service web would get another value of KEY]",
		`"db": {}`: "[] [service db is not in the stack service web would not start]",
	} {
		l.model = decodeModel(t, `{"services": {`+services+`}}`)
		if got := fmt.Sprint(l.compareModel(nil)); got != want {
			t.Errorf("%s: got %s, want %s", services, got, want)
		}
	}
}

func TestUpCommandKeepsTheLoadedImages(t *testing.T) {
	_, l := newEjection(t, map[string]string{"shop/compose.override.yaml": ""})
	l.needsProjectFlag = true
	l.inputs.Profiles = []string{"mail"}
	l.model = decodeModel(t, `{"services": {"web": {"pull_policy": "always"}}}`)
	const want = " && docker compose -p shop -f compose.yaml --profile mail up -d --pull missing"
	if got := l.upCommand("docker compose"); !strings.HasSuffix(got, want) {
		t.Errorf("got %s", got)
	}
}

func TestProjectsAreCreatedAfterTheirNetworks(t *testing.T) {
	app := &leaving{model: decodeModel(t, `{"networks": {"a": {"name": "proxy", "external": true}}}`)}
	proxy := &leaving{model: decodeModel(t, `{"networks": {"b": {"name": "proxy"}}}`)}
	if got := inCreationOrder([]*leaving{app, proxy}); !slices.Equal(got, []*leaving{proxy, app}) {
		t.Errorf("got %+v", got)
	}
}

func TestEjectedCopies(t *testing.T) {
	for want, change := range map[string]func(*Ejection, *leaving){
		"[{/node/data /shop/data}] [] <nil>": func(*Ejection, *leaving) {},
		"[] [] <nil>": func(e *Ejection, l *leaving) { // in place
			e.host.containers[0].Mounts[0].Source = l.Data[0].Path
		},
		"no container mounts shop/data, which stays in /node/data": func(e *Ejection, _ *leaving) { e.host.containers[0].Mounts = nil },
		"uses /node/data, but Docker would mount /shop/data":       func(_ *Ejection, l *leaving) { l.Data = nil },
		"cannot replace /shop, because it contains /shop": func(e *Ejection, l *leaving) {
			e.host.containers[0].Mounts[0].Source = l.dir
		},
		"because it contains /shop/data/media": func(_ *Ejection, l *leaving) {
			l.Layout.Containers["web"].Mounts["/media"] = at(l.dir + "/data/media")
		},
		"container backup uses /shop/data": func(e *Ejection, l *leaving) {
			e.host.containers = append(e.host.containers, newContainer("backup", "", mount{Source: l.dir + "/data/sub"}))
		},
	} {
		e, l := newEjection(t, map[string]string{"node/data/row": "new", "shop/data/row": "old"})
		from := filepath.Join(e.dataRoot, "data")
		l.Data = []api.DepartingData{{Kind: manifest.MountData, Name: "data", Path: from}}
		l.Layout.Containers = map[string]api.ContainerLayout{"web": {Mounts: map[string]api.MountLayout{"/data": at(from)}}}
		web := newContainer("web", "", mount{Type: "bind", Source: l.dir + "/data", Destination: "/data"})
		web.State.Running = false
		web.Config.Labels[composeLabel+"project"] = "shop"
		e.host.containers = []container{web}
		change(e, l)
		copies, differences := l.planCopies(e.host)
		if got := strings.ReplaceAll(fmt.Sprint(copies, differences, e.checkDestinations(copies)), e.Root, ""); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestCopyBackReplacesAllOrNothing(t *testing.T) {
	e, l := newEjection(t, map[string]string{"node/data/row": "new", "shop/data/row": "old", "shop/data/stale": "er"})
	data := transfer{From: e.dataRoot + "/data", To: l.dir + "/data"}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for ctx, copies := range map[context.Context][]transfer{
		canceled: {data}, t.Context(): {data, {From: e.dataRoot + "/absent", To: l.dir + "/other"}},
	} {
		err := e.copyBack(ctx, copies, nil, "before-eject")
		if got := readAll(t, data.To+"/*") + readAll(t, data.partial()+"/*"); err == nil || got != "older" {
			t.Fatalf("got %q, %v", got, err)
		}
	}
	if err := e.copyBack(t.Context(), []transfer{data}, nil, "before-eject"); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]string{data.From: "new", data.To: "new", asidePath(data.To, ".before-eject-*"): "older"} {
		if got := readAll(t, dir+"/*"); got != want {
			t.Errorf("%s has %q, want %q", dir, got, want)
		}
	}
}
