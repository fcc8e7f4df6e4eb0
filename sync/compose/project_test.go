package compose

import (
	"maps"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestProjectSettings(t *testing.T) {
	const web = "services: {web: {image: a, hostname: $COMPOSE_PROJECT_NAME}}"
	const all = "COMPOSE_PROJECT_NAME=blog\nCOMPOSE_FILE=compose.yaml,prod.yml\nCOMPOSE_PATH_SEPARATOR=,\n" +
		"DOCKER_DEFAULT_PLATFORM=linux/arm64\n"
	type tree = map[string]string
	old := manifest.DeployedStack{Name: "app", Dir: "app", Ignores: []string{envComposeFile, envPlatform}}
	blog := manifest.DeployedStack{Name: "blog", Dir: "app"}
	for name, c := range map[string]struct {
		files    tree
		deployed manifest.DeployedStack
		stored   manifest.VariableSet
		want     []string
	}{
		"new":      {files: tree{"app/.env": all}, want: []string{"found blog", "library/prod", "arm64", "!notice"}},
		"deployed": {files: tree{"app/.env": all}, deployed: blog, want: []string{"found blog", "library/prod", "arm64"}},
		"upgraded": {files: tree{"app/.env": all}, deployed: old,
			want: []string{"found app [app/compose.yaml]", "COMPOSE_FILE is ignored", "keeps the name app", "!arm64"}},
		"edited name": {files: tree{"app/.env": "COMPOSE_PROJECT_NAME=x"}, deployed: blog, want: []string{"found blog"}},
		"broken":      {files: tree{"app/.env": "A='\n" + all}, deployed: blog, want: []string{"found blog", "error"}},
		"over name":   {files: tree{"app/.env": all, "app/compose.yaml": "name: top\n" + web}, want: []string{"found blog"}},
		"entry": {files: tree{"app/.env": all, "gitops.yaml": "stacks: [{name: blog, wave: 1}]"},
			want: []string{"found blog", "!error"}},
		"only .env": {files: tree{".env": "COMPOSE_FILE=app/compose.yaml:app/prod.yml"},
			want: []string{"[app/compose.yaml app/prod.yml]", "[part]", "!error"}},
		"deployed part": {files: tree{".env": "COMPOSE_FILE=app/compose.yaml:app/prod.yml"}, deployed: old,
			want: []string{"found app [app/compose.yaml]", "!found shop", "COMPOSE_FILE is ignored", "!error"}},
		"outside": {files: tree{"app/.env": "COMPOSE_FILE=../../x.yml:/x.yml"}, want: []string{"[path-outside]"}},
		"stored":  {stored: storedSet("app", "", "COMPOSE_FILE=prod.yml", "COMPOSE_PROJECT_NAME=x"), want: []string{"found app [app/prod.yml]"}},
		"variable name": {files: tree{"app/compose.yaml": "name: ${N:-blog}\nservices: {web: {image: '${I:?}'}}"},
			stored: storedSet("blog", "", "I=stored", "N=x"), want: []string{"found blog", "library/stored"}},
		"skipped": {
			files: tree{".ci/compose.yaml": web, "lib/.git": "", "lib/compose.yaml": web, "ci.yml": "services:\n- image: a",
				"old.yml":     web,
				"values.yaml": "replicas: 1\n" + web, "root.yml": "services: {web: {privileged: true}}",
				"gitops.yaml": "exclude: [old.yml]"},
			want: []string{"{files: [app/prod.yml]}", "files in .ci", "files in lib", "!found lib", "!ci.yml",
				"!values.yaml", "[root.yml]", "!old.yml"}},
	} {
		t.Run(name, func(t *testing.T) {
			files := tree{"app/compose.yaml": web, "app/prod.yml": "services: {web: {image: prod}}"}
			maps.Copy(files, c.files)
			o := withValues(t, files, c.stored)
			o.Values.Deployed = func() []manifest.DeployedStack { return []manifest.DeployedStack{c.deployed} }
			expectSealed(t, o, c.want...)
		})
	}
}

func TestWorkTreeRendersAsItsCommit(t *testing.T) {
	files := map[string]string{
		"compose.yaml": "include: [sub/a.yaml]\nservices: {web: {image: 'a:${TAG:-1}', volumes: [./data:/d, ./html:/h:ro]}}",
		"sub/a.yaml":   "services: {a: {image: 'a:${SUB:-1}'}}", "html/index": "",
	}
	commit := load(t, withValues(t, files))
	maps.Copy(files, map[string]string{
		".env": "TAG=2", "sub/.env": "SUB=2", "data/db": "", "html/cache": "", "unrelated": "",
		"compose.override.yaml": "services: {web: {user: x}}", "try/compose.yaml": "services: {web: {image: a}}",
	})
	o := withValues(t, files)
	o.Ignored = []string{".env", "sub/.env", "data/", "html/cache", "unrelated", "compose.override.yaml", "try/"}
	b := expectSealed(t, o, ".env, data, html/cache, sub/.env", "compose.override.yaml, try", "!unrelated")
	if got, want := manifest.Canonical(b.Stacks), manifest.Canonical(commit.Stacks); string(got) != string(want) {
		t.Errorf("work tree:\n%s\ncommit:\n%s", got, want)
	}
}
