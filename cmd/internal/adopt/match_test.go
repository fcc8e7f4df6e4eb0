package adopt

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestProjectsGetTheStacksOfTheirMachine(t *testing.T) {
	m := matcher{node: "vps", running: []string{"dns", "agent", "copy", "renamed", "media", "wiki"}, stacks: []api.StackLocation{
		{Name: "dns", Dir: "hosts/nas/dns", Node: "nas"},
		{Name: "vps-dns", Dir: "hosts/vps/dns", Node: "vps", Project: "dns"},
		{Name: "agent", Dir: "common/agent", Node: "nas"},
		{Name: "vps-agent", Dir: "common/agent", Node: "vps", Project: "agent"},
		{Name: "blog", Dir: "hosts/vps/blog", Node: "vps"},
		{Name: "media", Dir: "hosts/nas/media", Node: "nas"},
		{Name: "vps-mail", Dir: "hosts/vps/mail", Node: "vps"}, // it has not rendered, so its project is unknown
		{Name: "mail", Dir: "hosts/nas/mail", Node: "nas"},
		{Name: "wiki", Dir: "a/wiki"},
		{Name: "b-wiki", Dir: "b/wiki"},
	}}
	for _, c := range []struct {
		project, dir, want string
		isRefused          bool
	}{
		{project: "dns", dir: "/opt/repo/hosts/vps/dns", want: "vps-dns"},
		{project: "dns", dir: "/opt/stacks/dns", want: "vps-dns"},
		{project: "agent", dir: "/opt/repo/common/agent", want: "vps-agent"},
		{project: "mail", dir: "/opt/repo/hosts/vps/mail", want: "vps-mail"},
		{project: "copy", dir: "/opt/repo/common/agent", want: "copy"},
		{project: "renamed", dir: "/opt/repo/hosts/vps/blog", want: "blog"},
		{project: "media", dir: "/opt/repo/hosts/nas/media", want: "media", isRefused: true},
		{project: "wiki", dir: "/opt/repo/a/wiki", want: "wiki"},
		{project: "wiki", dir: "/opt/repo/b/wiki", want: "b-wiki"},
	} {
		got := m.stackFor(c.project, c.dir)
		if err := m.checkNode(got); got != c.want || (err != nil) != c.isRefused {
			t.Errorf("%s in %s: stack %s and error %v, want %s", c.project, c.dir, got, err, c.want)
		}
	}
}
