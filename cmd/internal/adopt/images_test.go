package adopt

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestLocateImage(t *testing.T) {
	digest := func(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }
	id := digest("0")
	p := project{images: map[string]dockerImage{id: {RepoDigests: []string{"team/web@" + digest("1"), "web@" + digest("2")}}}}
	for ref, want := range map[string]string{
		"web:1":                "docker.io/library/web@" + digest("2"),
		"web:1@" + digest("3"): "docker.io/library/web@" + digest("3"),
		"r.test:5000/web":      "r.test:5000/web@" + id,
	} {
		if repository, found := p.locate(container{Image: id, Config: config{Image: ref}}); repository+"@"+found != want {
			t.Errorf("%s: got %s@%s, want %s", ref, repository, found, want)
		}
	}
}

func TestUndescribedImageIsOneDifference(t *testing.T) {
	p := plan{project: &project{images: map[string]dockerImage{"": {lacksConfig: true}}}}
	p.compareProcess(container{Config: config{User: "web", Cmd: []string{"serve"}, Env: []string{"A=1"}}}, &api.ProcessLayout{})
	if len(p.differences) != 1 || !strings.Contains(p.differences[0], "cannot describe") {
		t.Errorf("got %q", p.differences)
	}
}
