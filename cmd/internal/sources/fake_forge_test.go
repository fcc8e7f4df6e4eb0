package sources

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

type jsonObject = map[string]any

// The accounts of a fakeForge. Only the visitor cannot push.
const (
	userBot = iota + 1
	userMaintainer
	userVisitor
)

type fakePull struct {
	number, author               int
	branch, head, state, mergeID string
	base                         string
	isFork                       bool
	labels                       []string
	labeledBy                    []int
	comments                     []fakeComment
	updates                      int64
}

type fakeComment struct {
	author int
	body   string
}

// fakeForge serves the documented REST API of GitHub or GitLab for the repository o/r, with two items per page.
type fakeForge struct {
	sync.Mutex
	isGitLab   bool
	pulls      []*fakePull
	statuses   map[string]string   // by "COMMIT SOURCE"
	deleted    []string            // branches
	onDelete   func(branch string) // may be nil
	cannotPush bool
	protection fakeProtection
}

func forGitLab[T any](f *fakeForge, github, gitlab T) T {
	if f.isGitLab {
		return gitlab
	}
	return github
}

func (f *fakeForge) user(id int) jsonObject {
	return jsonObject{"id": id, forGitLab(f, "login", "username"): strconv.Itoa(id)}
}

func (f *fakeForge) encode(p *fakePull) jsonObject {
	labels := []jsonObject{}
	for _, name := range p.labels {
		labels = append(labels, jsonObject{"name": name})
	}
	origin := 1
	if p.isFork {
		origin = 2
	}
	out := forGitLab(f, jsonObject{
		"number": p.number, "user": f.user(p.author), "labels": labels,
		"state": strings.Replace(p.state, "merged", "closed", 1),
		"head":  jsonObject{"ref": p.branch, "sha": p.head, "repo": jsonObject{"id": origin}},
		"base":  jsonObject{"ref": "main", "sha": p.base, "repo": jsonObject{"id": 1}},
	}, jsonObject{
		"iid": p.number, "author": f.user(p.author), "labels": p.labels, "sha": p.head,
		"state":         strings.Replace(p.state, "open", "opened", 1),
		"source_branch": p.branch, "target_branch": "main", "source_project_id": origin, "target_project_id": 1,
		"diff_refs": jsonObject{"base_sha": p.base},
	})
	if out["updated_at"] = time.Unix(p.updates, 0); p.mergeID != "" {
		out["merged_at"], out["merge_commit_sha"] = time.Now(), p.mergeID
	}
	return out
}

type fakeRequest struct {
	*http.Request
	pull *fakePull
	body map[string]string
}

// route serves a GitHub and a GitLab pattern below the repository. An int result is a status code.
func (f *fakeForge) route(mux *http.ServeMux, github, gitlab string, h func(fakeRequest) any) {
	method, path, _ := strings.Cut(forGitLab(f, github, gitlab), " ")
	if path != "/user" {
		path = forGitLab(f, "/repos/o/r", "/projects/o%2Fr") + path
	}
	mux.HandleFunc(method+forGitLab(f, " /api/v3", " /api/v4")+path, func(w http.ResponseWriter, r *http.Request) {
		f.Lock()
		defer f.Unlock()
		request := fakeRequest{Request: r}
		_ = json.NewDecoder(r.Body).Decode(&request.body)
		if n, _ := strconv.Atoi(r.PathValue("n")); n > 0 {
			request.pull = f.pulls[n-1]
		}
		result := forGitLab[any](f, http.StatusUnprocessableEntity, http.StatusBadRequest)
		if f.cannotPush && strings.HasSuffix(path, "/git/refs") {
			result = http.StatusForbidden
		} else if r.Method == http.MethodGet || r.Method == http.MethodDelete || len(request.body) > 0 {
			result = h(request)
		}
		switch value := result.(type) {
		case int:
			w.WriteHeader(value)
			return
		case jsonObject:
			if r.Method == http.MethodPost {
				w.WriteHeader(http.StatusCreated)
			}
		case []jsonObject:
			query := r.URL.Query()
			page, _ := strconv.Atoi(query.Get("page"))
			page = max(page, 1)
			if query.Set("page", strconv.Itoa(page+1)); 2*page < len(value) {
				w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?%s>; rel="next"`, r.Host, r.URL.Path, query.Encode()))
			}
			result = append([]jsonObject{}, value[min(2*page-2, len(value)):min(2*page, len(value))]...)
		}
		_ = json.NewEncoder(w).Encode(result)
	})
}

func (f *fakeForge) servePulls(mux *http.ServeMux, tip func(branch string) string) {
	f.route(mux, "GET /user", "GET /user", func(fakeRequest) any { return f.user(userBot) })
	f.route(mux, "GET /collaborators/{u}/permission", "GET /members/all/{u}", func(r fakeRequest) any {
		if r.PathValue("u") == strconv.Itoa(userVisitor) {
			return forGitLab[any](f, jsonObject{"permission": "read"}, http.StatusNotFound)
		}
		return forGitLab(f, jsonObject{"permission": "write"}, jsonObject{"access_level": 30})
	})
	f.route(mux, "GET /pulls", "GET /merge_requests", func(r fakeRequest) any {
		var out []jsonObject
		for _, p := range slices.Backward(f.pulls) {
			if encoded := f.encode(p); encoded["state"] == r.FormValue("state") {
				out = append(out, encoded)
			}
		}
		return out
	})
	f.route(mux, "GET /pulls/{n}", "GET /merge_requests/{n}", func(r fakeRequest) any { return f.encodeWithState(r.pull) })
	f.route(mux, "POST /pulls", "POST /merge_requests", func(r fakeRequest) any {
		branch := r.body[forGitLab(f, "head", "source_branch")]
		return f.encode(f.open(userBot, branch, tip(branch)))
	})
	f.route(mux, "PATCH /pulls/{n}", "PUT /merge_requests/{n}", func(r fakeRequest) any {
		r.pull.state = forGitLab(f, r.body["state"], r.body["state_event"]+"d")
		return f.encode(r.pull)
	})
	f.route(mux, "POST /git/refs", "POST /repository/branches", func(fakeRequest) any { return http.StatusCreated })
	f.route(mux, "DELETE /git/refs/heads/{b...}", "DELETE /repository/branches/{b}", func(r fakeRequest) any {
		f.deleted = append(f.deleted, r.PathValue("b"))
		if f.onDelete != nil {
			f.onDelete(r.PathValue("b"))
		}
		return http.StatusNoContent
	})
	f.route(mux, "GET /issues/{n}/events", "GET /merge_requests/{n}/resource_label_events", func(r fakeRequest) any {
		var out []jsonObject
		for i, by := range r.pull.labeledBy {
			out = append(out, jsonObject{
				"id": i + 1, "label": jsonObject{"name": r.pull.labels[i]}, forGitLab(f, "actor", "user"): f.user(by),
				forGitLab(f, "event", "action"): forGitLab(f, "labeled", "add"),
			})
		}
		return out
	})
}

func (f *fakeForge) serveReviews(mux *http.ServeMux) {
	f.route(mux, "GET /issues/{n}/comments", "GET /merge_requests/{n}/notes", func(r fakeRequest) any {
		var out []jsonObject
		for i, c := range r.pull.comments {
			id := 100*r.pull.number + i
			out = append(out, jsonObject{"id": id, "body": c.body, forGitLab(f, "user", "author"): f.user(c.author)})
		}
		return out
	})
	f.route(mux, "POST /issues/{n}/comments", "POST /merge_requests/{n}/notes", func(r fakeRequest) any {
		r.pull.comments = append(r.pull.comments, fakeComment{userBot, r.body["body"]})
		return http.StatusCreated
	})
	f.route(mux, "PATCH /issues/comments/{id}", "PUT /merge_requests/{n}/notes/{id}", func(r fakeRequest) any {
		id, _ := strconv.Atoi(r.PathValue("id"))
		if comments := f.pulls[id/100-1].comments; id%100 < len(comments) {
			comments[id%100].body = r.body["body"]
			return http.StatusOK
		}
		return http.StatusNotFound
	})
	f.route(mux, "POST /statuses/{sha}", "POST /statuses/{sha}", func(r fakeRequest) any {
		name, state := r.body[forGitLab(f, "context", "name")], r.body["state"]
		if !slices.Contains([]string{"pending", "success", forGitLab(f, "failure", "failed")}, state) {
			return http.StatusBadRequest
		}
		f.statuses[r.PathValue("sha")+" "+strings.TrimPrefix(name, "gitopsd/test/")] = state + " " + r.body["description"]
		return http.StatusCreated
	})
}

func (f *fakeForge) open(author int, branch, head string) *fakePull {
	p := &fakePull{number: len(f.pulls) + 1, author: author, branch: branch, head: head, state: "open"}
	f.pulls = append(f.pulls, p)
	return p
}
