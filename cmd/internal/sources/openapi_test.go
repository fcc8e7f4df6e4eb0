//go:build acceptance

package sources

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	fakeforge "github.com/gitopsd/gitopsd/fixtures/kit/forge"
)

type jsonObject = map[string]any

// openAPI is GitHub's description of its REST API.
type openAPI struct{ root jsonObject }

func loadOpenAPI(t *testing.T) openAPI {
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(cache + "/gitopsd-tools/peers/github-openapi.json")
	if err != nil {
		t.Fatalf("%v; .ci/peers installs it", err)
	}
	var d openAPI
	if err := json.Unmarshal(raw, &d.root); err != nil {
		t.Fatal(err)
	}
	return d
}

// lookup returns the object at a path of keys, or nil. It follows references.
func (d openAPI) lookup(from any, keys ...string) jsonObject {
	object, _ := from.(jsonObject)
	if ref, ok := object["$ref"].(string); ok {
		object = d.lookup(d.root, strings.Split(ref, "/")[1:]...)
	}
	if len(keys) == 0 {
		return object
	}
	return d.lookup(object[keys[0]], keys[1:]...)
}

var pathParameter = regexp.MustCompile(`\{[^}]+\}`)

// findOperation returns the operation that matches a request with the fewest path parameters, or nil.
func (d openAPI) findOperation(r *http.Request) (found jsonObject) {
	requested := strings.TrimPrefix(r.URL.Path, "/api/v3")
	if repository, _, ok := strings.Cut(requested, "/git/refs/"); ok { // this parameter may contain slashes
		requested = repository + "/git/refs/REF"
	}
	fewest := len(requested)
	for template, item := range d.lookup(d.root, "paths") {
		operation := d.lookup(item, strings.ToLower(r.Method))
		count := strings.Count(template, "{")
		isMatch, _ := path.Match(pathParameter.ReplaceAllString(template, "*"), requested)
		if isMatch && operation != nil && count < fewest {
			found = operation
			fewest = count
		}
	}
	return found
}

// convertSchema turns an OpenAPI 3.0 schema into a JSON Schema that also rejects undocumented fields. A partial value
// may omit required fields, as the fake does with those that the client does not read.
func (d openAPI) convertSchema(from any, isPartial bool) jsonObject {
	in := d.lookup(from)
	out := maps.Clone(in)
	if isPartial {
		delete(out, "required")
	}
	if in["items"] != nil {
		out["items"] = d.convertSchema(in["items"], isPartial)
	}
	properties := jsonObject{}
	parts := []any{in}
	if all, _ := in["allOf"].([]any); len(all) > 1 && isPartial { // each part alone would reject the others' fields
		parts = append(parts, all...)
		in = maps.Clone(in)
		delete(in, "allOf")
		delete(out, "allOf")
	}
	for _, part := range parts {
		for name, property := range d.lookup(part, "properties") {
			properties[name] = d.convertSchema(property, isPartial)
		}
	}
	out["properties"] = properties
	out["additionalProperties"] = len(properties) == 0
	// Without its required fields, a value can match several alternatives of oneOf.
	for key, replacement := range map[string]string{"allOf": "allOf", "anyOf": "anyOf", "oneOf": "anyOf"} {
		if list, ok := in[key].([]any); ok {
			var converted []any
			for _, item := range list {
				converted = append(converted, d.convertSchema(item, isPartial))
			}
			delete(out, key)
			out[replacement] = converted
		}
	}
	if in["nullable"] == true {
		return jsonObject{"anyOf": []any{out, jsonObject{"type": "null"}}}
	}
	return out
}

func validateJSON(schema jsonObject, text []byte) error {
	var value any
	compiler := jsonschema.NewCompiler()
	if err := errors.Join(json.Unmarshal(text, &value), compiler.AddResource("urn:github", schema)); err != nil {
		return err
	}
	compiled, err := compiler.Compile("urn:github")
	if err != nil {
		return err
	}
	return compiled.Validate(value)
}

// validateBody validates a body against the description of a request body or a response.
func (d openAPI) validateBody(description jsonObject, body []byte, isPartial bool) error {
	schema := d.lookup(description, "content", "application/json", "schema")
	switch {
	case len(body) == 0 && description["required"] != true:
		return nil
	case schema == nil:
		return errors.New("undocumented body")
	}
	return validateJSON(d.convertSchema(schema, isPartial), body)
}

func (d openAPI) validateQuery(operation jsonObject, query url.Values) (err error) {
	parameters, _ := operation["parameters"].([]any)
	for _, item := range parameters {
		parameter := d.lookup(item)
		name := parameter["name"].(string)
		if parameter["in"] != "query" || !query.Has(name) {
			continue
		}
		schema := d.convertSchema(parameter["schema"], false)
		value := query.Get(name)
		if schema["type"] == "string" {
			value = strconv.Quote(value)
		}
		err = errors.Join(err, validateJSON(schema, []byte(value)))
		query.Del(name)
	}
	if len(query) > 0 {
		return fmt.Errorf("undocumented query %s", query.Encode())
	}
	return err
}

func (d openAPI) validateExchange(r *http.Request, body []byte, status int, answer []byte) error {
	operation := d.findOperation(r)
	if operation == nil {
		return errors.New("undocumented operation")
	}
	bodyErr := d.validateBody(d.lookup(operation, "requestBody"), body, false)
	if isProbe := string(body) == "{}"; isProbe {
		if bodyErr == nil || status != http.StatusUnprocessableEntity {
			return fmt.Errorf("a permission probe must be invalid and get status 422: %w, status %d", bodyErr, status)
		}
		return nil
	}
	response := d.lookup(operation, "responses", strconv.Itoa(status))
	if response == nil {
		return fmt.Errorf("undocumented status %d", status)
	}
	return errors.Join(bodyErr, d.validateQuery(operation, r.URL.Query()), d.validateBody(response, answer, true))
}

// serve starts a server that fails the test for each exchange that departs from the description, and returns its URL.
func (d openAPI) serve(t *testing.T, next http.Handler) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		if err := d.validateExchange(r, body, answer.Code, answer.Body.Bytes()); err != nil {
			t.Errorf("%s %s: %v", r.Method, r.URL, err)
		}
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		w.Write(answer.Body.Bytes())
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestAcceptanceOpenAPIRejectsMistakes(t *testing.T) {
	d := loadOpenAPI(t)
	for _, c := range []struct {
		method, path, body string
		status             int
		answer, want       string
	}{
		{"GET", "/pull", "", 200, "[]", "undocumented operation"},
		{"GET", "/pulls?limit=1", "", 200, "[]", "undocumented query"},
		{"GET", "/pulls?state=merged", "", 200, "[]", "must be one of"},
		{"GET", "/pulls", "", 201, "[]", "undocumented status"},
		{"GET", "/pulls", "", 200, `[{"iid": 1}]`, "'iid' not allowed"},
		{"POST", "/pulls", `{"head": "a"}`, 201, "{}", "missing property 'base'"},
		{"PATCH", "/pulls/1", "{}", 422, "", "must be invalid"},
	} {
		r := httptest.NewRequest(c.method, "/repos/o/r"+c.path, nil)
		if err := d.validateExchange(r, []byte(c.body), c.status, []byte(c.answer)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// newFakeGitHub returns the fake with a merged pull request and two pages of open ones. It adds fixed answers for
// the operations that no other test of this package uses.
func newFakeGitHub(isRuleset bool) http.Handler {
	f := &fakeforge.Fake{
		Tip:     func(string) string { return "head" },
		OnMerge: func(*fakeforge.Pull) string { return "merge" },
	}
	passed := map[string]string{fakeforge.RequiredCheck: "success"}
	f.Protection = fakeforge.Protection{IsRuleset: isRuleset, Statuses: passed, Runs: passed}
	merged := f.Open(fakeforge.Visitor, "topic", "head")
	merged.State = "merged"
	merged.MergeID = "merge"
	merged.Labels = []string{"plan"}
	merged.LabeledBy = []int{fakeforge.Maintainer}
	for range 3 {
		f.Open(fakeforge.Maintainer, "topic", "head")
	}
	mux := http.NewServeMux()
	f.Register(mux)
	for pattern, answer := range map[string]string{
		"GET /api/v3/app":                                `{"slug": "deploy"}`,
		"GET /api/v3/repos/o/r/installation":             `{"id": 5}`,
		"POST /api/v3/app/installations/5/access_tokens": `{"token": "token"}`,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				w.WriteHeader(http.StatusCreated)
			}
			io.WriteString(w, answer)
		})
	}
	return mux
}

func errorOf[T any](_ T, err error) error { return err }

func TestAcceptanceGitHubFollowsOpenAPI(t *testing.T) {
	d := loadOpenAPI(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	appKey := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	for _, spec := range []api.ForgeSpec{{Kind: "github", Token: "token"}, {Kind: "github", AppID: "7", AppKey: string(appKey)}} {
		var source admission.Source
		source.URL = d.serve(t, newFakeGitHub(spec.AppID != "")) + "/o/r.git"
		source.Credentials.Forge = spec.Encode()
		c, err := forge.New(source)
		if err != nil {
			t.Fatal(err)
		}
		ctx := t.Context()
		err = errors.Join(
			errorOf(c.Self(ctx)),
			c.CheckAccess(ctx),
			c.(forge.PushChecker).CheckPush(ctx),
			errorOf(c.CanWrite(ctx, forge.User{Name: "2"})),
			errorOf(c.ListOpen(ctx)),
			errorOf(c.ListClosed(ctx)),
			errorOf(c.Get(ctx, 1)),
			errorOf(c.Propose(ctx, forge.Proposal{Base: "main", Branch: "a/b", Title: "title", Body: "body"})),
			errorOf(c.LastLabeled(ctx, 1, "plan")),
			errorOf(c.LastLabeled(ctx, 2, "plan")),
			c.PutComment(ctx, 1, 0, "new"),
			c.PutComment(ctx, 1, 100, "edited"),
			errorOf(c.Comments(ctx, 1)),
			c.SetStatus(ctx, forge.Status{Commit: "head", State: forge.Pending}),
			c.SetStatus(ctx, forge.Status{Commit: "head", State: forge.Success}),
			c.SetStatus(ctx, forge.Status{Commit: "head", State: forge.Failure}),
			c.(forge.Merger).Merge(ctx, 2, "head"),
			c.Close(ctx, 3),
			c.(forge.BranchDeleter).DeleteBranch(ctx, "a/b"),
		)
		if err != nil {
			t.Error(err)
		}
	}
}
