package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each name that the team shop must not learn starts with zz.
var foreignName = regexp.MustCompile(`.{0,100}zz[a-z]+.{0,60}`)

const foreignStack = `services:
  zzledger:
    image: ledger:1
    ports: ["8091:80"]
    networks: [default, backend]
    volumes: ["common:/data"]
    x-gitops: {routes: [{host: pay.example.org, port: 80}]}
networks:
  backend: {name: backend}
  default: {ipam: {config: [{subnet: 10.77.0.0/24}]}}
volumes: {common: {name: common}}
`

// collisions are the stacks with which shop's source meets another one, and a text that shows that it did.
var collisions = []struct{ kind, stack, file, sign string }{
	{"route", "shop", "x-gitops: {routes: [{host: pay.example.org, port: 80}]}}}", "requests from another stack"},
	{"port", "shop", `ports: ["8091:80"]}}`, "8091/tcp from another stack"},
	{"secret", "shop", "secrets: [api_key]}}\nsecrets: {api_key: {external: true}}", "is limited to another source"},
	{"network", "shop", "networks: [backend]}}\nnetworks: {backend: {external: true}}", "belongs to another source"},
	{"volume", "shop", "volumes: [\"common:/d\"]}}\nvolumes: {common: {name: common}}", "is used by another source"},
	{"subnet", "shop", "}}\nnetworks: {default: {ipam: {config: [{subnet: 10.77.0.0/25}]}}}", "another network"},
	{"name", "taken", "}}", "stack taken belongs to another source"},
}

// The routes come from the API's description, so a new one is covered without a change here.
func TestNoRouteGivesATeamAnotherTeamsName(t *testing.T) {
	for _, collision := range collisions {
		t.Run(collision.kind, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			var routes []api.Route
			node, _ := agent(t, filepath.Join(dir, "agent"), func(node *cluster.Node, d *daemon) {
				d.opts, d.log = &options{dataDir: dir, runDir: dir}, slog.New(slog.DiscardHandler)
				for _, f := range d.features(node) {
					routes = append(routes, f.Routes...)
				}
			})
			addSource := func(name string, isPolicy bool, files repo.Files) *repo.Repo {
				r := repo.New(t, filepath.Join(dir, fmt.Sprint(node.View().Index, ".git")))
				commit := r.Commit("first", files)
				operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{
					Name: name, URL: r.Dir(), Policy: isPolicy, Yes: true,
				}})
				awaitCommit(t, node, name, commit)
				return r
			}
			const plain = "services: {web: {image: web:1}}\n"
			addSource("rules", true, repo.Files{"policy.yaml": "sources: {\"*\": {}}\n"})
			operate(t, node, api.Operation{
				Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "api_key", Value: []byte("x")},
				Scope: team.Scope{Source: "zzfinance"},
			})
			addSource("zzfinance", false, repo.Files{"zzpay/compose.yaml": foreignStack, "taken/compose.yaml": plain})
			until(t, node, "the other team has tasks", func(v *state.View) bool { return v.Tasks.Len() == 2 })
			own := addSource("shop", false, repo.Files{"shop/compose.yaml": plain, "yysibling/compose.yaml": plain})
			until(t, node, "shop has tasks", func(v *state.View) bool { return v.Tasks.Len() == 4 })

			own.Git("branch", "next", repo.Main)
			commit := own.Apply(repo.Change{Branch: "next", Files: repo.Files{
				collision.stack + "/compose.yaml": "services: {web: {image: web:2, " + collision.file + "\n",
				"yysibling/compose.yaml":          "services: {web: {image: web:2, volumes: [/data], environment: {A: $UNSET}}}\n",
			}})
			served := node.API()
			served.Routes, served.Peers = append(served.Routes, routes...), nil
			server := api.NewServer(served)
			sourceToken := teamClient(t, node, server, api.AccessSpec{Name: "source", Sources: []string{"shop"}})
			stackToken := teamClient(t, node, server, api.AccessSpec{Name: "stack", Stacks: []string{"shop"}})
			ofSource, ofStack := sourceToken.askEverything(), stackToken.askEverything() // the commit is only planned
			own.Git("update-ref", "refs/heads/"+repo.Main, commit)
			sourceToken.ask(http.MethodPost, "/v1/operations", api.Operation{Kind: api.OpSync, ID: "sync", Source: "shop"})
			awaitCommit(t, node, "shop", commit)
			ofSource += sourceToken.askEverything()
			ofStack += stackToken.askEverything()

			if !strings.Contains(ofSource, collision.sign) {
				t.Errorf("no response has %q, so nothing has collided:\n%s", collision.sign, ofSource)
			}
			for line := range strings.Lines(ofSource + strings.ReplaceAll(ofStack, "yysibling", "zzsibling")) {
				if !strings.Contains(line, "zz") { // the pattern is slow
					continue
				}
				if found := foreignName.FindString(line); found != "" {
					t.Errorf("%.40s: …%s…", line, found)
				}
			}
		})
	}
}

func TestTeamSeesTheNameOfItsReturningStack(t *testing.T) {
	dir := t.TempDir()
	node, _ := agent(t, filepath.Join(dir, "agent"))
	const publisher = "services: {web: {image: web:1, ports: [\"8091:80\"]}}\n"
	const idle = "services: {web: {image: web:1, deploy: {replicas: 0}}}\n"
	other, own := repo.New(t, filepath.Join(dir, "other.git")), repo.New(t, filepath.Join(dir, "own.git"))
	other.Commit("first", repo.Files{"zzpay/compose.yaml": publisher})
	own.Commit("first", repo.Files{"shop/compose.yaml": idle})
	for name, r := range map[string]*repo.Repo{"zzfinance": other, "shop": own} {
		operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: name, URL: r.Dir(), Yes: true}})
	}
	until(t, node, "both teams have stacks", func(v *state.View) bool { return v.Tasks.Len() == 1 && v.Stacks.Has("shop") })
	for _, step := range []struct {
		change repo.Change
		exists bool
	}{
		{repo.Change{Message: "add", Files: repo.Files{"blog/compose.yaml": idle}}, true},
		{repo.Change{Message: "remove", Delete: []string{"blog/compose.yaml"}}, false},
	} {
		own.Apply(step.change)
		operate(t, node, api.Operation{Kind: api.OpSync, Source: "shop"})
		until(t, node, step.change.Message, func(v *state.View) bool { return v.Stacks.Has("blog") == step.exists })
	}
	own.Git("branch", "next", repo.Main)
	own.Apply(repo.Change{Branch: "next", Files: repo.Files{"blog/compose.yaml": publisher}})
	server := api.NewServer(api.Config{Backend: node, Live: node.Host().Live, Planner: node.Host().Planner, Node: "n1"})
	token := teamClient(t, node, server, api.AccessSpec{Name: "source", Sources: []string{"shop"}})
	plan := token.ask(http.MethodPost, "/v1/plan/revision", map[string]string{"source": "shop", "ref": "next"})
	if !strings.Contains(plan, "blog/web takes 8091/tcp from another stack") {
		t.Errorf("got %s", plan)
	}
}

func awaitCommit(t *testing.T, node *cluster.Node, source, commit string) {
	t.Helper()
	until(t, node, source+" has its commit", func(v *state.View) bool {
		e, _ := v.Sources.Get(source)
		return e.Value.Seen.Commit == commit
	})
}

type tokenClient struct {
	t            *testing.T
	node         *cluster.Node
	address, key string
}

func teamClient(t *testing.T, node *cluster.Node, server *api.Server, spec api.AccessSpec) tokenClient {
	t.Helper()
	token := api.NewAccessToken(trust.Fingerprint{})
	spec.Role, spec.Hash = api.RoleOperator, token.Hash()
	operate(t, node, api.Operation{Kind: api.OpAccessCreate, Access: &spec})
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error)
	go func() { served <- server.Serve(t.Context(), listener, api.Remote) }()
	t.Cleanup(func() { <-served })
	return tokenClient{t, node, listener.Addr().String(), token.Word()}
}

// askEverything returns a line for each route that a team may read, with and without arguments, and for its plans
// and commands.
func (c tokenClient) askEverything() string {
	var description struct {
		Paths map[string]map[string]struct {
			Scoped     bool `json:"x-stack-scoped"`
			Parameters []json.RawMessage
		}
	}
	data, err := os.ReadFile("../../docs/reference/openapi.json")
	if err := cmp.Or(err, json.Unmarshal(data, &description)); err != nil {
		c.t.Fatal(err)
	}
	arguments := url.Values{
		"stack": {"shop"}, "service": {"web"}, "source": {"shop"}, "after": {"0"}, "query": {`{"stack":"shop"}`},
		"from": {"shop/web"}, "to": {"10.77.0.2"}, "port": {"80"},
	}
	for id := range c.node.View().Tasks.Below("shop/") {
		arguments.Set("task", id)
	}
	var all strings.Builder
	for path, methods := range description.Paths {
		queries := []string{""}
		if len(methods["get"].Parameters) > 1 { // every route has "consistent"
			queries = append(queries, "?stack=shop", "?"+arguments.Encode())
		}
		if methods["get"].Scoped {
			for _, query := range queries {
				all.WriteString(c.ask(http.MethodGet, path+query, nil))
			}
		}
	}
	all.WriteString(c.ask(http.MethodPost, "/v1/plan/revision", map[string]string{"source": "shop", "ref": "next"}))
	for _, kind := range []api.OperationKind{api.OpRetry, api.OpRollback, api.OpPromote} {
		op := api.Operation{Kind: kind, ID: api.NewRequestID(), Stack: "shop"}
		all.WriteString(c.ask(http.MethodPost, "/v1/operations", op))
	}
	return all.String()
}

// ask returns a response in one line. Of a stream of events, it reads the first.
func (c tokenClient) ask(method, path string, body any) string {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	data, _ := json.Marshal(body)
	request, _ := http.NewRequestWithContext(ctx, method, "http://"+c.address+path, bytes.NewReader(data))
	request.Header.Set("Authorization", "Bearer "+c.key)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()
	var text []byte
	if response.Header.Get("Content-Type") == "text/event-stream" {
		text = make([]byte, 1<<16)
		n, _ := response.Body.Read(text)
		text = text[:n]
	} else if text, err = io.ReadAll(response.Body); err != nil {
		c.t.Fatalf("%s: %v", path, err)
	}
	if response.StatusCode == http.StatusUnauthorized || bytes.Contains(text, []byte("has no route")) {
		c.t.Errorf("%s was not served: %s", path, text)
	}
	return path + " " + strings.ReplaceAll(string(text), "\n", " ") + "\n"
}
