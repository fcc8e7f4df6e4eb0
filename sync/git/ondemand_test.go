package git

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

// visitNeeding visits the tip and fetches what the paths need.
func visitNeeding(t *testing.T, s *Store, spec Spec, paths ...string) (visited *Checkout) {
	t.Helper()
	tip, err := s.Resolve(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	err = s.Visit(t.Context(), "tree", spec, tip, func(c *Checkout) (err error) {
		visited = c
		for changed := true; changed; {
			for _, name := range paths {
				c.Hash(name)
			}
			changed, err = c.FetchRequested(t.Context())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return visited
}

func TestSubmoduleOrigins(t *testing.T) {
	const https, ssh = "https://forge.test/org/apps.git", "git@forge.test:org/apps.git"
	for _, c := range []struct{ source, url, want string }{
		{https, "../lib.git", "https://forge.test/org/lib.git with credentials"},
		{https, "git@forge.test:other/lib.git", "https://forge.test/other/lib.git with credentials"},
		{https, "https://forge.test:443/lib", "https://forge.test:443/lib with credentials"},
		{https, "https://forge.test:8443/lib", "https://forge.test:8443/lib"},
		{https, "https://other.test/lib", "https://other.test/lib"},
		{https, "../../../other.test/lib", "https://forge.test/other.test/lib with credentials"},
		{https, "http://forge.test/lib", "refused"},
		{https, "/srv/git/lib.git", "refused"},
		{https, "ext::true", "refused"},
		{ssh, "../lib.git", "git@forge.test:org/lib.git with credentials"},
		{ssh, "https://forge.test/org/lib.git", "git@forge.test:org/lib.git with credentials"},
		{ssh, "git@other.test:lib.git", "refused"},
		{"/srv/git/apps.git", "../lib.git", "/srv/git/lib.git with credentials"},
		{"/srv/git/apps.git", "../../private.git", "refused"},
	} {
		loc, _ := parseURL(c.source)
		loc.password = "in the URL"
		sub, err := origin{Spec{Auth: Auth{Token: "token", PrivateKey: "key"}}, loc}.submodule(c.url)
		got := sub.loc.String()
		if err != nil {
			got = "refused"
		} else if sub.spec.Auth != (Auth{}) || sub.loc.password != "" {
			got += " with credentials"
		}
		if got != c.want {
			t.Errorf("%s in %s: %s (%v), want %s", c.url, c.source, got, err, c.want)
		}
	}
}

// The server has the source and its LFS API. Objects come from a second server, which must see no credentials.
func TestLFSDownloads(t *testing.T) {
	oid := func(content string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(content))) }
	files := map[string]string{}
	for _, name := range []string{"direct", "redirected", "tampered", "missing", "unused"} {
		files[name] = fmt.Sprintf("%sv1\noid sha256:%s\nsize %d\n", lfsStart, oid(name), len(name))
	}
	files["large"] = fmt.Sprintf("%sv1\noid sha256:%s\nsize 9999999999\n", lfsStart, oid("large"))
	var downloads atomic.Int32
	storage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if downloads.Add(1); r.Header.Get("Authorization")+r.Header.Get("X-Token") != "" {
			t.Errorf("%s: credentials reached another server", r.URL)
		}
		io.WriteString(w, r.URL.Path[1:])
	}))
	defer storage.Close()
	b := newRepo(t)
	b.push(files)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, token, _ := r.BasicAuth(); token != "the-token" {
			t.Errorf("%s: no credentials", r.URL)
		}
		if r.URL.Path != "/apps.git/info/lfs/objects/batch" {
			http.Redirect(w, r, storage.URL+r.URL.Path, http.StatusFound)
			return
		}
		const object = `{"oid": %q, "actions": {"download": {"href": %q, "header": {%s}}}},`
		fmt.Fprintf(w, `{"objects": [`+object+object+object+`{}]}`, oid("direct"), storage.URL+"/direct", "",
			oid("redirected"), "http://"+r.Host+"/redirected", `"X-Token": "x"`,
			oid("tampered"), storage.URL+"/TAMPERED", "")
	}))
	defer server.Close()
	s := newStore(t, Limits{})
	c := visitNeeding(t, s, b.spec())
	c.spec = &Spec{URL: server.URL + "/apps", Auth: Auth{Token: "the-token"}}
	c.fetchLFS(t.Context(), ".", []string{"direct", "redirected", "tampered", "missing", "large"})
	for name, want := range map[string]string{
		"tampered": "does not match", "missing": "lfs push", "large": "--max-file-size",
	} {
		if got := c.demand.failures[name]; !strings.Contains(got, want) {
			t.Errorf("%s: error %q, want %q", name, got, want)
		}
	}
	files["other"] = "a later commit keeps the objects"
	b.push(files)
	got := readCheckout(t, visitNeeding(t, s, b.spec(), "direct").Dir)
	files["direct"], files["redirected"] = "direct", "redirected"
	if fmt.Sprint(got) != fmt.Sprint(files) || downloads.Load() != 3 {
		t.Errorf("after %d downloads the checkout has %q", downloads.Load(), got)
	}
}
