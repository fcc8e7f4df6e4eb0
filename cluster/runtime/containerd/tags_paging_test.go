package containerd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

func TestTagsArePagedWithoutALinkHeader(t *testing.T) {
	all := make([]string, 2*tagPageSize)
	for i := range all {
		all[i] = fmt.Sprintf("v%04d", i)
	}
	for honorsLast, want := range map[bool][]string{true: all, false: all[:tagPageSize]} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			rest := all
			if honorsLast {
				rest = all[slices.Index(all, r.FormValue("last"))+1:]
			}
			json.NewEncoder(w).Encode(map[string]any{"tags": rest[:min(len(rest), tagPageSize)]})
		}))
		defer server.Close()
		got, err := listTags(t.Context(), docker.RegistryHost{
			Client: server.Client(), Authorizer: docker.NewDockerAuthorizer(),
			Scheme: "http", Host: server.Listener.Addr().String(), Path: "/v2",
		}, "app")
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got %d tags, want %d; %v", len(got), len(want), err)
		}
	}
}
