package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var update = flag.Bool("update", false, "regenerate the references and add new names to the compatibility lists")

const openAPIFile = "../../docs/reference/openapi.json"

type object = map[string]any

// endpoint documents one route. Its role and scope come from the server's own table.
type endpoint struct {
	pattern  string
	summary  string
	query    string // every parameter, with an example value; ! marks a required one
	request  any    // example body; nil = none
	response any    // a value of the JSON response type; nil = not JSON
	stream   string // media type of a response that is not one JSON value
	item     any    // a value of the type of the stream's items
}

const (
	mediaJSON  = "application/json"
	mediaSSE   = "text/event-stream"
	mediaBytes = "application/octet-stream"
)

var endpoints = []endpoint{
	{pattern: "GET /v1/version", summary: "Get the daemon's version and Raft position", query: "hash=false",
		response: Version{}},
	{pattern: "GET /v1/status", summary: "Get the status of stacks and sources", query: "stack=shop",
		response: Status{}},
	{pattern: "GET /v1/history", summary: "Get the revision history of a stack", query: "stack!=shop",
		response: StackHistory{}},
	{pattern: "GET /v1/volumes", summary: "List volumes", response: []VolumeInfo{}},
	{pattern: "GET /v1/nodes", summary: "List nodes", response: []NodeInfo{}},
	{pattern: "GET /v1/node", summary: "Get a node", query: "node!=n1", response: NodeInfo{}},
	{pattern: "GET /v1/secrets", summary: "List secret names", response: []SecretInfo{}},
	{pattern: "GET /v1/registries", summary: "List registry logins", response: []RegistryInfo{}},
	{pattern: "GET /v1/tokens", summary: "List join tokens", response: []TokenInfo{}},
	{pattern: "GET /v1/access", summary: "List access tokens", response: []AccessInfo{}},
	{pattern: "GET /v1/drift", summary: "List drifted tasks", query: "stack=shop", response: []TaskDrift{}},
	{pattern: "GET /v1/usage", summary: "Get recent resource usage", query: "stack=shop", response: []ContainerUse{}},
	{pattern: "GET /v1/inspect", summary: "Get the runtime's record of a task", query: "task!=shop/web.1.1",
		response: object{}},
	{pattern: "GET /v1/events", summary: "List events in commit order, or stream them",
		query: "stack=shop actor= audit= since= tail=10 after=1 watch=", response: []EventInfo{}, stream: mediaSSE,
		item: EventInfo{}},
	{pattern: "GET /v1/changes", summary: "Stream a notification after each change", stream: mediaSSE, item: Change{}},
	{pattern: "GET /v1/progress", summary: "Stream rollout progress; the final event, done, lists the outcomes",
		query: "source=home stack=shop after!=1", stream: mediaSSE, item: Progress{}},
	{pattern: "GET /v1/logs", summary: "Stream task logs",
		query: `query!={"stack":"shop","tail":-1}`, stream: "application/x-ndjson", item: logRecord{}},
	{pattern: "GET /metrics", summary: "Get Prometheus metrics", stream: "text/plain"},
	{pattern: "POST /v1/operations", summary: "Perform a write once per id; x-operations has the role of each kind",
		request: Operation{Kind: OpSuspend, ID: "1", Stack: "shop"}, response: Result{}},
	{pattern: "POST /v1/plan", summary: "Plan a bundle that the client rendered",
		request: wireBundle{Bundle: &manifest.Bundle{Source: "home"}}, response: Preview{}},
	{pattern: "POST /v1/plan/revision", summary: "Fetch and plan a Git ref",
		request: wireRef{Source: "home", Ref: "main"}, response: Preview{}},
	{pattern: "POST /v1/sources/test", summary: "Test a source", request: SourceSpec{Name: "home"},
		response: SourceReport{}},
	{pattern: "POST /v1/exec", summary: "Run a command in a task; send the header Upgrade: gitopsd-exec",
		query: "actor=&session=", request: ExecRequest{Task: "shop/web.1.1", Command: []string{"id"}}},
	{pattern: "POST /v1/backup", summary: "Download an encrypted backup",
		request: BackupRequest{ID: "1", To: "age1..."}, stream: mediaBytes},
	{pattern: "POST /v1/node/propose", summary: "Propose a Raft command", request: state.Command{Format: 1},
		response: state.Result{}},
	{pattern: "GET /v1/node/blob", summary: "Download a repository file", query: "digest!=sha256:2f6c",
		stream: mediaBytes},
	{pattern: "POST /v1/node/keep", summary: "Replicate repository files to this node",
		request: []string{"sha256:2f6c"}, response: object{}},
	{pattern: "GET /v1/node/image", summary: "Resolve a local image to its digest",
		query: "ref!=nginx:1 platform=linux/amd64", response: ""},
	{pattern: "GET /v1/node/content", summary: "Download an image manifest or layer", query: "digest!=sha256:2f6c",
		stream: mediaBytes},
	{pattern: "POST /v1/node/lease", summary: "Renew the leases of exclusive tasks",
		request: []string{"shop/web.1.1"}, response: []string{}},
	{pattern: "POST /v1/node/measure", summary: "Measure a task for analysis or autoscaling",
		request: MeasureRequest{Task: "shop/web.1.1"}, response: Measurement{}},
}

var parameterDocs = map[string]string{
	"stack":      "Stack name.",
	"source":     "Source name.",
	"node":       "Node name or ID.",
	"task":       "Task ID.",
	"session":    "A random name that lets the command outlive its client.",
	"actor":      "Name of a user or access token.",
	"audit":      "If not empty, return only the actions of users and API clients.",
	"since":      "RFC 3339 time of the oldest event.",
	"tail":       "Number of recent events; -1 for all.",
	"after":      "Raft index to continue from. Events also accept INDEX:KEY, here or in Last-Event-ID.",
	"watch":      "If not empty, stream server-sent events.",
	"query":      "An api.LogQuery as JSON.",
	"digest":     "Content digest.",
	"ref":        "Image reference.",
	"platform":   "Image platform.",
	"consistent": "If not empty, the leader confirms that the response is current.",
}

// schemas derives JSON schemas from Go types, following the rules of encoding/json.
type schemas map[string]object

func (s schemas) of(t reflect.Type) object {
	_, isText := t.MethodByName("MarshalText")
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return object{"anyOf": []object{s.of(t.Elem()), {"type": "null"}}}
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[json.RawMessage](), t == reflect.TypeFor[Payload](), kind == reflect.Interface:
		return object{}
	case isText, kind == reflect.String:
		return object{"type": "string"}
	case t == reflect.TypeFor[[]byte]():
		return object{"type": []string{"string", "null"}, "contentEncoding": "base64"}
	case t == reflect.TypeFor[manifest.Ports](): // its MarshalJSON collapses ranges
		type portRange struct {
			manifest.Port
			Count int `json:"count"`
		}
		return s.of(reflect.TypeFor[[]portRange]())
	case kind == reflect.Slice, kind == reflect.Array:
		return object{"type": []string{"array", "null"}, "items": s.of(t.Elem())}
	case kind == reflect.Map:
		return object{"type": []string{"object", "null"}, "additionalProperties": s.of(t.Elem())}
	case kind == reflect.Bool:
		return object{"type": "boolean"}
	case kind == reflect.Float64:
		return object{"type": "number"}
	case kind != reflect.Struct:
		return object{"type": "integer"}
	}
	if s[schemaName(t)] == nil {
		properties := object{}
		s[schemaName(t)] = object{"type": "object", "properties": properties}
		s.addFields(properties, t)
	}
	return object{"$ref": "#/components/schemas/" + schemaName(t)}
}

func (s schemas) addFields(properties object, t reflect.Type) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	var embedded []reflect.Type
	for f := range t.Fields() {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch name := cmp.Or(tag, f.Name); {
		case f.Anonymous && tag == "":
			embedded = append(embedded, f.Type)
		case f.IsExported() && name != "-" && properties[name] == nil:
			properties[name] = s.of(f.Type)
		}
	}
	for _, t := range embedded { // outer fields take precedence
		s.addFields(properties, t)
	}
}

func (s schemas) content(v any) object {
	return object{mediaJSON: object{"schema": s.of(reflect.TypeOf(v))}}
}

func (e endpoint) describe(s schemas, rt route) object {
	var parameters []object
	for _, p := range strings.Fields(e.query + " consistent=") {
		name, example, _ := strings.Cut(p, "=")
		name, required := strings.CutSuffix(name, "!")
		parameters = append(parameters, object{
			"name": name, "in": "query", "required": required, "example": example,
			"description": parameterDocs[name], "schema": object{"type": "string"},
		})
	}
	content := object{}
	if e.response != nil {
		content = s.content(e.response)
	}
	if e.item != nil {
		content[e.stream] = object{"x-item-schema": s.of(reflect.TypeOf(e.item))}
	} else if e.stream != "" {
		content[e.stream] = object{}
	}
	responses := object{"default": object{"description": "Error", "content": s.content(Error{})}}
	if len(content) > 0 {
		responses["200"] = object{"description": "Success", "content": content}
	} else {
		responses["101"] = object{"description": "Frames follow: one byte for the kind (1 stdin, 2 resize, " +
			"3 stdout, 4 stderr, 5 exit code, 6 error), a big-endian 32-bit length, and at most 64 KiB of payload."}
	}
	op := object{
		"operationId": strings.ToLower(strings.NewReplacer(" /v1/", "-", " /", "-", "/", "-").Replace(e.pattern)),
		"summary":     e.summary, "parameters": parameters, "responses": responses,
		"x-role": rt.least, "x-stack-scoped": rt.scoped,
	}
	if e.request != nil {
		body := object{"schema": s.of(reflect.TypeOf(e.request)), "example": e.request}
		op["requestBody"] = object{"required": true, "content": object{mediaJSON: body}}
	}
	if rt.least == roleNode {
		op["security"] = []object{{"nodeCertificate": []string{}}}
	}
	return op
}

const openAPIDescription = "The daemon serves HTTP/1.1 on its Unix socket, where root is an admin, and on the " +
	"cluster port with TLS 1.3, the ALPN protocol " + Proto + " and an access token. x-role is the lowest role " +
	"that may call a route, and x-stack-scoped admits tokens that are limited to stacks. The response headers " +
	"Gitopsd-Index and Gitopsd-Age give the Raft index and the milliseconds since the last leader contact. " +
	"Requests are limited to 1 MiB (plans: 64 MiB) and must not have unknown fields. Responses may gain fields. " +
	"Generated by `go test ./cluster/api -update`."

// typeName summarizes a schema for the compatibility list.
func typeName(schema object) string {
	switch {
	case schema["$ref"] != nil:
		return strings.TrimPrefix(schema["$ref"].(string), "#/components/schemas/")
	case schema["anyOf"] != nil:
		return typeName(schema["anyOf"].([]object)[0])
	case schema["items"] != nil:
		return "[]" + typeName(schema["items"].(object))
	case schema["additionalProperties"] != nil:
		return "map of " + typeName(schema["additionalProperties"].(object))
	}
	return fmt.Sprint(cmp.Or[any](schema["format"], schema["contentEncoding"], schema["type"], "any"))
}

func documentEndpoint(t *testing.T, e declaredEndpoint) endpoint {
	doc := endpoint{pattern: e.pattern, summary: e.summary, response: reflect.Zero(e.out).Interface()}
	if e.out == reflect.TypeFor[Stream]() {
		doc.response, doc.stream = nil, mediaBytes
	}
	if e.hasBody() {
		doc.request = reflect.Zero(e.in).Interface()
		return doc
	}
	for f := range e.in.Fields() {
		if f.Type.Kind() != reflect.String || parameterName(f) == "" {
			t.Errorf("%s: parameter %s must be a string with a JSON name", e.pattern, f.Name)
		}
		doc.query += " " + parameterName(f) + "="
	}
	return doc
}

func TestReferenceOpenAPI(t *testing.T) {
	s, paths, kinds := schemas{}, object{}, object{}
	var routes, fields []string
	table, endpoints := NewServer(config(newFake())).routes, slices.Clone(endpoints)
	for _, e := range declaredEndpoints {
		table = append(table, route{pattern: e.pattern, least: e.least, scoped: e.scoped})
		endpoints = append(endpoints, documentEndpoint(t, e))
	}
	for _, a := range actions {
		kind := object{"role": a.least, "stackScoped": a.scoped}
		if a.payload != nil {
			kind["payload"] = s.of(a.payload)
		}
		kinds[string(a.kind)] = kind
		routes = append(routes, fmt.Sprintf("operation %s role=%s scoped=%t", a.kind, a.least, a.scoped))
	}
	for _, rt := range table {
		method, path, ok := strings.Cut(rt.pattern, " ")
		if !ok {
			continue // the fallback for unknown routes
		}
		i := slices.IndexFunc(endpoints, func(e endpoint) bool { return e.pattern == rt.pattern })
		if i < 0 {
			t.Fatalf("route %s is not documented: add it to endpoints", rt.pattern)
		}
		if paths[path] == nil {
			paths[path] = object{}
		}
		paths[path].(object)[strings.ToLower(method)] = endpoints[i].describe(s, rt)
		routes = append(routes, fmt.Sprintf("%s role=%s scoped=%t", rt.pattern, rt.least, rt.scoped))
	}
	s.of(reflect.TypeFor[LogQuery]())
	for name, schema := range s {
		for field, property := range schema["properties"].(object) {
			fields = append(fields, name+"."+field+" "+typeName(property.(object)))
		}
	}
	golden.Grows(t, "testdata/compat/routes.txt", routes, *update)
	golden.Grows(t, "testdata/compat/json-fields.txt", fields, *update)
	doc, err := json.MarshalIndent(object{
		"openapi":      "3.1.0",
		"info":         object{"title": "gitopsd API", "version": "1", "description": openAPIDescription},
		"paths":        paths,
		"security":     []object{{"accessToken": []string{}}},
		"x-operations": kinds,
		"components": object{"schemas": s, "securitySchemes": object{
			"accessToken":     object{"type": "http", "scheme": "bearer"},
			"nodeCertificate": object{"type": "mutualTLS"},
		}},
	}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.File(t, openAPIFile, string(doc)+"\n", *update)
}

// completeBackend answers every route successfully and with data.
type completeBackend struct{ *fake }

func newCompleteBackend(t *testing.T) completeBackend {
	f := newFake()
	f.blog(t)
	f.answering()
	f.let(t, "ci", RoleViewer, noon, "shop")
	f.apply(t, state.Set("t1", state.Token{Role: state.RoleWorker}),
		state.Set(LoginPrefix+"example.org", state.Secret{}))
	f.drift = func(string) ([]TaskDrift, error) { return []TaskDrift{{Drift: []state.Drift{{Kind: "limits"}}}}, nil }
	f.logs = func(_ context.Context, _ LogQuery, line func(LogLine) error) error {
		return line(LogLine{Text: []byte("hello")})
	}
	f.blob = func(string) (io.ReadCloser, error) { return http.NoBody, nil }
	f.content = func(string) (io.ReadCloser, int64, error) { return http.NoBody, 0, nil }
	f.keep = func([]string) error { return nil }
	f.image = func(string, string) (string, error) { return "sha256:2f6c", nil }
	return completeBackend{f}
}

func (completeBackend) PlanRevision(context.Context, string, string) (Preview, error) {
	return Preview{Steps: []plan.Step{{Fields: []manifest.Change{{}}}}, Hardening: []Hardening{{}}}, nil
}

func (completeBackend) TestSource(context.Context, SourceSpec) (SourceReport, error) {
	return SourceReport{Steps: []SourceStep{{Name: "url", OK: true}}}, nil
}

func (completeBackend) Backup(context.Context, BackupRequest) (Backup, error) {
	return Backup{Write: func(io.Writer) error { return nil }}, nil
}

// TestServerMatchesOpenAPI sends each example in the published file to a server, with and without
// credentials, and validates the status, media type and body against that file.
func TestServerMatchesOpenAPI(t *testing.T) {
	data, err := os.ReadFile(openAPIFile)
	if err != nil {
		t.Fatal(err)
	}
	var doc object
	if err := json.Unmarshal(data, &doc); err != nil {
		t.Fatal(err)
	}
	for _, schema := range lookup(doc, "components", "schemas") {
		schema.(object)["additionalProperties"] = false // an undocumented field is a failure
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("urn:openapi", doc); err != nil {
		t.Fatal(err)
	}
	b := newCompleteBackend(t)
	s := NewServer(Config{Node: "n1", Backend: b, Live: b, Planner: b, Peers: b})
	addresses := map[Role]string{}
	for _, role := range roles {
		caller := Caller{Name: "test", Role: role}
		if role == roleNode {
			caller = n2
		}
		addresses[role] = listenAs(t, s, func(net.Conn) Caller { return caller })
	}
	for _, e := range endpoints {
		t.Run(e.pattern, func(t *testing.T) {
			method, path, _ := strings.Cut(e.pattern, " ")
			op := lookup(doc, "paths", path, strings.ToLower(method))
			for _, role := range []Role{Role(op["x-role"].(string)), ""} {
				resp := sendExample(t, method, "http://"+addresses[role]+path, op)
				status := strconv.Itoa(resp.StatusCode)
				if role == "" && resp.StatusCode == http.StatusUnauthorized {
					status = "default"
				}
				if status == "101" && lookup(op, "responses", status) != nil {
					continue
				}
				media, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
				content := lookup(op, "responses", status, "content", media)
				if content == nil {
					t.Fatalf("as %q: undocumented response %s of type %s", role, resp.Status, media)
				}
				for key := range content {
					escape := strings.NewReplacer("/", "~1").Replace
					schema := compiler.MustCompile(fmt.Sprintf("urn:openapi#/paths/%s/%s/responses/%s/content/%s/%s",
						escape(path), strings.ToLower(method), status, escape(media), key))
					if err := schema.Validate(firstValue(t, resp.Body)); err != nil {
						t.Errorf("as %q: %v", role, err)
					}
				}
			}
		})
	}
}

func lookup(o object, keys ...string) object {
	for _, key := range keys {
		o, _ = o[key].(object)
	}
	return o
}

func sendExample(t *testing.T, method, address string, op object) *http.Response {
	t.Helper()
	query := url.Values{}
	for _, p := range op["parameters"].([]any) {
		query.Set(p.(object)["name"].(string), p.(object)["example"].(string))
	}
	var body bytes.Buffer
	if content := lookup(op, "requestBody", "content", mediaJSON); content != nil {
		json.NewEncoder(&body).Encode(content["example"])
	}
	r, err := http.NewRequestWithContext(t.Context(), method, address+"?"+query.Encode(), &body)
	if err != nil {
		t.Fatal(err)
	}
	if lookup(op, "responses", "101") != nil {
		r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {execProtocol}}
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// firstValue decodes a JSON response, or the first item of a stream.
func firstValue(t *testing.T, body io.Reader) (v any) {
	t.Helper()
	for lines := bufio.NewScanner(body); lines.Scan(); {
		if json.Unmarshal(bytes.TrimPrefix(lines.Bytes(), []byte("data: ")), &v) == nil {
			return v
		}
	}
	t.Fatal("the response has no JSON value")
	return nil
}

// schemaName returns the released name of a type's schema, which generated clients use. It does not follow a move of
// the type's package.
func schemaName(t reflect.Type) string {
	if strings.HasSuffix(t.PkgPath(), "/cluster/status/verdict") || strings.HasSuffix(t.PkgPath(), "/reconcile/volumes") {
		return "api." + t.Name()
	}
	_, name, isOfCore := strings.Cut(t.PkgPath(), "/reconcile/")
	if isOfCore && !slices.Contains([]string{"autoscale", "routes", "state", "team"}, path.Base(name)) {
		return "reconcile." + t.Name()
	}
	if strings.HasSuffix(t.PkgPath(), "/policy/model") {
		return "policy." + t.Name()
	}
	return t.String()
}
