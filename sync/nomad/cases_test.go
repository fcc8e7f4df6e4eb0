//go:build acceptance

package nomad

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// recorder serves one file or, for any other name, a tree. Content that is not pinned has the digest latest.
type recorder struct {
	latest string
	asked  []render.Remote
}

func (f *recorder) Fetch(_ context.Context, r render.Remote) (render.Download, error) {
	f.asked = append(f.asked, r)
	got := render.Download{Digest: cmp.Or(r.Digest, f.latest), Files: map[string][]byte{"": []byte("file")}}
	if !strings.Contains(r.URL, "/file") {
		got.Files = map[string][]byte{"app.conf": []byte("top"), "v1/conf/app.tpl": []byte("nested"), "v1/run": nil}
	}
	return got, nil
}

func jobOptions(t *testing.T, job string, fetcher *recorder) render.Options {
	o := rendertest.Options(t, txtar.Parse([]byte(
		"-- gitops.yaml --\nstacks: [{name: shop, path: shop, format: nomad}]\n-- shop/job.nomad --\n"+job)), Reader{})
	o.Fetcher = fetcher
	return o
}

func TestJobsMeanWhatTheyMeanInNomad(t *testing.T) {
	const docker = `driver = "docker";config { image = "app:1" };`
	job := func(own, task string) string {
		return `job "j" {;` + own + `;group "g" {;task "t" {;` + docker + task + `;};};}`
	}
	task := func(text string) string { return job("", text) }
	template := func(data string) string { return task(`template {;destination = "local/a";` + data + `;}`) }
	artifact := func(source, rest string) string { return `artifact {;source = "` + source + `";` + rest + `;};` }
	const arm = `constraint {;attribute = "${attr.cpu.arch}";value = "arm64";}`
	for _, c := range [][2]string{ // a wanted text that starts with ! must be absent
		{job(`meta { owner = "ops" }`, `env { A = "${NOMAD_META_OWNER} ${NOMAD_CPU_LIMIT}" }`), `"A":"ops 100"`},
		{job(`meta { owner = "ops" }`, ""), "!NOMAD_META_OWNER"}, // the node adds it, so that no spec changes
		{template(`data = "{{ env \"meta.rack\" }}"`), `"meta.rack":"[[task.node-label.rack]]"`},
		{template(`data = "{{ env \"attr.cpu.arch\" }}"`), `"attr.cpu.arch":"[[task.node-arch]]"`},
		{template(`data = "{{ env \"attr.os.name\" }}"`), "reads attr.os.name, which nodes do not provide"},
		{template(`env = true;data = "A=a # b"`), `"nomad":true`},
		{template(`data = "{{ \"a\" | split \",\" }}"`), `"nomad":true`},
		{template(`data = "plain"`), `!"nomad":true`},
		{task(`resources { memory_max = -1 }`), `!"memory":`},
		{task(`resources {;network {;mode = "bridge";port "http" {};};}`), `"dynamicPorts":[{"name":"http"`},
		{job(`type = "batch";periodic { crons = ["0 3 L * *"] }`, ""), "0 3 L * *"},
		{`job "j" {;task "once" {;` + docker + `};}`, `"services":[{"name":"once"`},
		{`job "j" {;group "g" {;task "a" {;` + docker + `};task "b" {;` + docker + `};};}`, "cannot listen on the same port"},
		{`job "j" {;group "g" {;network { mode = "bridge" };task "a" {;` + docker + `};task "b" {;` + docker + `};};}`, "!notice"},
		{job(`constraint {;attribute = "${attr.cpu.arch}";regexp = "(amd64|arm64)";}`, ""), "node.platform.arch in amd64|arm64"},
		{job(`constraint {;attribute = "${meta.a}";set_contains = "b";}`, ""), "a label for each item"},
		{`job [[ var "name" . | quote ]] {}`, "job.nomad:1: error: this is part of a Nomad pack"},
		{task(artifact("https://a.test/file.sh", "")), `"target":"/local/file.sh"`},
		{task(artifact("https://a.test/file", `options { filename = "b.sh" }`)), `"target":"/local/b.sh"`},
		{task(artifact("https://a.test/file", `options { filename = "../b" }`)), "use a name inside the destination"},
		{task(artifact("https://a.test/file?x=1&archive=false&checksum="+strings.Repeat("A", 32), "")),
			"artifact https://a.test/file?x=1 false md5:aaaa"},
		{task(artifact("https://a.test/file", `options { checksum = "file:https://a.test/sums" }`)), "its checksum must be"},
		{task(artifact("https://a.test/a.tgz//v*", "")), `"target":"/local/run"`},
		{task(artifact("https://a.test/a.tgz//typo", "")), "must match one directory"},
		{task(artifact("git::https://a.test/r.git//conf/?ref=v1", "")), "git-artifact https://a.test/r.git conf v1"},
		{task(artifact("github.com/a/b/conf", `options { ref = "v1" }`)), "git-artifact https://github.com/a/b.git conf v1"},
		{task(artifact("git::git@a.test:r.git", "")), "only an HTTPS URL"},
		{task(artifact("https://a.test/file-${attr.cpu.arch}", "")), "add a constraint that ${attr.cpu.arch} equals"},
		{job(arm, artifact("https://a.test/file-${attr.cpu.arch}", "")), "https://a.test/file-arm64"},
		{task(artifact("https://a.test/a.tgz", "") + `template {;source = "local/v1/conf/app.tpl";destination = "local/a";}`), `"text":"nested"`},
		{task(artifact("https://a.test/a.tgz", "") + `template {;source = "local/app.conf";destination = "local/app.conf";}`),
			`!"kind":"content","target":"/local/app.conf"`},
		{template(`source = "local/missing"`), "must name a file of one of the task's artifacts"},
	} {
		fetcher := &recorder{latest: "first"}
		b := rendertest.Load(t, jobOptions(t, strings.ReplaceAll(c[0], ";", "\n"), fetcher))
		got := rendertest.Problems(b) + string(manifest.Canonical(b.Stacks))
		for _, r := range fetcher.asked {
			got += fmt.Sprintln(r.Kind, r.URL, r.Name, r.Version)
		}
		if want, isAbsent := strings.CutPrefix(c[1], "!"); strings.Contains(got, want) == isAbsent || isAbsent && len(b.Stacks) == 0 {
			t.Errorf("%s\nwant %s\ngot %s", c[0], c[1], got)
		}
	}
}

// Policy rules read a service's labels from the stack's metadata.
func TestMetaBecomesLabels(t *testing.T) {
	const job = `job "j" {;meta {;owner = "ops";tier = "job";};group "g" {;meta { tier = "group" };task "t" {;` +
		`driver = "docker";config { image = "app:1" };meta { role = "web" };};};}`
	b := rendertest.Load(t, jobOptions(t, strings.ReplaceAll(job, ";", "\n"), &recorder{}))
	if len(b.Stacks) != 1 {
		t.Fatal(rendertest.Problems(b))
	}
	stack, want := &b.Stacks[0], map[string]string{"owner": "ops", "tier": "group", "role": "web"}
	if got := stack.Metadata[stack.Services[0].Name].Labels; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", stack.Metadata, want)
	}
}

func TestArtifactsKeepTheirFirstDownload(t *testing.T) {
	var remembered []byte
	for i, c := range []struct{ url, latest, want string }{{"file", "a", ""}, {"file", "b", "a"}, {"file?v=2", "c", ""}, {"file?v=2", "d", "c"}} {
		fetcher := &recorder{latest: c.latest}
		o := jobOptions(t, jobWith(`default = ""`, "", `artifact { source = "https://a.test/`+c.url+`" }`), fetcher)
		o.Values.Remembered = func(string) ([]byte, error) { return remembered, nil }
		b := rendertest.Load(t, o)
		if len(b.Stacks) != 1 || fetcher.asked[0].Digest != c.want {
			t.Fatalf("commit %d: asked for %+v; %s", i+1, fetcher.asked, rendertest.Problems(b))
		}
		remembered = b.Stacks[0].SecretValues[manifest.RememberedName("shop")]
	}
}
