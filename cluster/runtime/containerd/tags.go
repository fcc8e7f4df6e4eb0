package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/distribution/reference"
)

const (
	maxTags     = 200_000
	maxTagPages = 2000
	maxTagPage  = 16 << 20 // bytes

	maxRedirects = 10

	tagPageSize  = 1000
	tagPageQuery = "n=1000"
)

var nextTagPage = regexp.MustCompile(`<[^>?]*\?([^>]*)>\s*;\s*rel="?next`)

// Tags lists the tags of an image's repository. It queries the registry itself, because a mirror may
// know only the tags that it has cached.
func (r *Runtime) Tags(ctx context.Context, ref string) ([]string, error) {
	n, err := named(ref)
	if err != nil {
		return nil, err
	}
	session := r.resolver(ctx)
	var tags []string
	err = session.tryLogins(func() error {
		hosts, err := session.endpoints(reference.Domain(n))
		if err == nil {
			tags, err = listTags(ctx, hosts[len(hosts)-1], reference.Path(n))
		}
		return err
	})
	if err != nil {
		return nil, r.registryError(ctx, err, "list the tags of "+reference.FamiliarName(n), n)
	}
	return tags, nil
}

func listTags(ctx context.Context, host docker.RegistryHost, repository string) (tags []string, err error) {
	ctx = docker.WithScope(ctx, "repository:"+repository+":pull")
	address := url.URL{
		Scheme: host.Scheme, Host: host.Host, Path: host.Path + "/" + repository + "/tags/list", RawQuery: tagPageQuery,
	}
	for pages := 0; pages < maxTagPages && len(tags) <= maxTags; pages++ {
		res, err := getAuthorized(ctx, host, address.String())
		if err != nil {
			return nil, err
		}
		var page struct{ Tags []string }
		if res.StatusCode == http.StatusOK {
			err = json.NewDecoder(io.LimitReader(res.Body, maxTagPage)).Decode(&page)
		} else {
			err = remoteerrors.NewUnexpectedStatusErr(res)
		}
		res.Body.Close()
		n := len(page.Tags)
		if err != nil || n > 0 && len(tags) > 0 && page.Tags[n-1] == tags[len(tags)-1] { // the registry ignores last
			return tags, err
		}
		tags = append(tags, page.Tags...)
		switch next := nextTagPage.FindStringSubmatch(res.Header.Get("Link")); {
		case next != nil:
			address.RawQuery = next[1]
		case n == tagPageSize: // the Link header is optional
			address.RawQuery = tagPageQuery + "&last=" + url.QueryEscape(page.Tags[n-1])
		default:
			return tags, nil
		}
	}
	return nil, fmt.Errorf("the repository has more than %d tags or %d pages of tags", maxTags, maxTagPages)
}

// getAuthorized sends a GET request and answers one authentication challenge.
func getAuthorized(ctx context.Context, host docker.RegistryHost, address string) (*http.Response, error) {
	authorize := func(req *http.Request) error {
		if err := host.Authorizer.Authorize(ctx, req); err != nil {
			return fmt.Errorf("%s: %w", authorizeFailure, err)
		}
		return nil
	}
	client := *host.Client
	client.CheckRedirect = func(req *http.Request, via []*http.Request) error {
		if len(via) >= maxRedirects {
			return fmt.Errorf("stopped after %d redirects", maxRedirects)
		}
		return authorize(req) // with the credentials of the new host, as in a pull
	}
	for challenged := false; ; challenged = true {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
		if err != nil {
			return nil, err
		}
		if host.Header != nil {
			req.Header = host.Header.Clone()
		}
		if err := authorize(req); err != nil {
			return nil, err
		}
		res, err := client.Do(req)
		if err != nil || res.StatusCode != http.StatusUnauthorized || challenged {
			return res, err
		}
		res.Body.Close()
		if err := host.Authorizer.AddResponses(ctx, []*http.Response{res}); err != nil {
			return nil, err
		}
	}
}
