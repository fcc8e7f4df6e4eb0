package containerd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

func TestListTagsAuthenticatesAndFollowsPages(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token" && r.FormValue("scope") == "repository:a/b:pull":
			fmt.Fprint(w, `{"token": "t"}`)
		case r.Header.Get("Authorization") != "Bearer t":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="s"`)
			w.WriteHeader(http.StatusUnauthorized)
		case r.FormValue("last") == "":
			w.Header().Set("Link", `</v2/a/b/tags/list?last=2&n=2>; rel="next"`)
			fmt.Fprint(w, `{"tags": ["1", "2"]}`)
		default:
			fmt.Fprint(w, `{"tags": ["3"]}`)
		}
	}))
	defer server.Close()
	tags, err := listTags(t.Context(), docker.RegistryHost{
		Client: server.Client(), Scheme: "http", Host: server.Listener.Addr().String(), Path: "/v2",
		Authorizer: docker.NewDockerAuthorizer(docker.WithAuthClient(server.Client())),
	}, "a/b")
	if err != nil || !slices.Equal(tags, []string{"1", "2", "3"}) {
		t.Errorf("tags %v, error %v", tags, err)
	}
}

func TestTagsBehindARedirect(t *testing.T) {
	target := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token":
			fmt.Fprint(w, `{"token": "t"}`)
		case r.Header.Get("Authorization") != "Bearer t":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="s"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			fmt.Fprint(w, `{"tags": ["1"]}`)
		}
	})})
	gateway := serve(t, &http.Server{Handler: http.RedirectHandler("http://"+target+"/v2/a/b/tags/list", http.StatusFound)})
	tags, err := registryClient(RegistryOptions{}).Tags(t.Context(), gateway+"/a/b")
	if err != nil || !slices.Equal(tags, []string{"1"}) {
		t.Errorf("tags %v, error %v", tags, err)
	}
}
