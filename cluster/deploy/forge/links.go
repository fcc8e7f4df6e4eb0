package forge

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

// publicForges maps hosts to the kind of their forge, for sources without forge settings.
var publicForges = map[string]string{
	"github.com": "github", "gitlab.com": "gitlab", "codeberg.org": "forgejo", "gitea.com": "gitea",
}

// Links builds the addresses of a repository's web pages. They are empty if its forge is unknown.
type Links struct {
	repository url.URL
	kind       string
}

// LinksOf returns the links of a source. They contain no credentials.
func LinksOf(src admission.Source) Links {
	spec, address := Settings(src), src.URL
	if !strings.Contains(address, "://") {
		address = "ssh://" + strings.Replace(address, ":", "/", 1)
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return Links{}
	}
	web := url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/" + strings.TrimSuffix(strings.Trim(u.Path, "/"), ".git")}
	if u.Scheme != "https" && u.Scheme != "http" {
		host := strings.TrimSuffix(u.Host, ":"+u.Port())
		web.Scheme, web.Host = "https", cmp.Or(sshAliases[host], host)
		// The pages of a self-hosted forge are next to its API.
		root, err := url.Parse(strings.TrimSuffix(spec.API, "/"))
		if err == nil && root.Host != "" && strings.HasSuffix(root.Path, apiPaths[spec.Kind]) {
			web.Scheme, web.Host = root.Scheme, root.Host
			web.Path = strings.TrimSuffix(root.Path, apiPaths[spec.Kind]) + web.Path
		}
	}
	return Links{web, cmp.Or(spec.Kind, publicForges[web.Host])}
}

// Commit returns the address of a commit.
func (l Links) Commit(id string) string {
	if l.kind == "gitlab" {
		return l.page("/-/commit/"+id, "")
	}
	return l.page("/commit/"+id, "")
}

// File returns the address of a line at a commit. Line 0 selects the whole file.
func (l Links) File(commit, file string, line int) string {
	fragment := ""
	if line > 0 {
		fragment = "L" + strconv.Itoa(line)
	}
	view := cmp.Or(map[string]string{"github": "/blob/", "gitlab": "/-/blob/"}[l.kind], "/src/commit/")
	return l.page(view+commit+"/"+file, fragment)
}

// Editor returns the address at which a file on a branch is edited.
func (l Links) Editor(branch, file string) string {
	view := cmp.Or(map[string]string{"github": "/edit/", "gitlab": "/-/edit/"}[l.kind], "/_edit/")
	return l.page(view+branch+"/"+file, "")
}

func (l Links) page(path, fragment string) string {
	if l.kind == "" {
		return ""
	}
	l.repository.Path, l.repository.Fragment = l.repository.Path+path, fragment
	return l.repository.String()
}
