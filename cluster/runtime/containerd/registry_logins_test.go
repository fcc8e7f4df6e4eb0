package containerd

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
)

// servePrivateRegistry serves hostile/image:1. The password of a login is the status that it gets.
func servePrivateRegistry(t *testing.T, scheme string) string {
	images, _ := imageProxy(t, "", 10)
	return serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, secret, _ := r.BasicAuth()
		status, err := strconv.Atoi(secret + r.FormValue("password"))
		if r.Header.Get("Authorization") == "Bearer granted" {
			status = http.StatusOK
		} else if err != nil {
			status = http.StatusUnauthorized
		}
		switch {
		case status != http.StatusOK:
			w.Header().Set("WWW-Authenticate", scheme+` realm="http://`+r.Host+`/token",service="s"`)
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(status)
		case r.URL.Path == "/token", strings.HasSuffix(r.URL.Path, "/tags/list"):
			fmt.Fprint(w, `{"access_token":"granted","tags":["1"]}`)
		default:
			images.ServeHTTP(w, r)
		}
	})})
}

func TestRejectedLoginFallsBack(t *testing.T) {
	for _, scheme := range []string{"Basic", "Bearer"} {
		host := servePrivateRegistry(t, scheme)
		config := func(secret string) []byte {
			if secret == "" {
				return nil
			}
			return fmt.Appendf(nil, `{"auths":{%q:{"username":"robot$a","password":"%s"}}}`, host, secret)
		}
		advice := ", or the image does not exist; run `gitopsctl registry login " + host + " --username 'robot$a'"
		for name, c := range map[string]struct{ files, cluster, source, stack, fails string }{
			"next file":          {files: "401 200", cluster: "500"},
			"cluster":            {files: "401 403", cluster: "200"},
			"damaged later file": {files: `401 "`, cluster: "200"},
			"all rejected":       {files: "401", cluster: "403", fails: "the login in FILE and the cluster's login" + advice + "`"},
			"rate limit":         {files: "429", cluster: "200", fails: "rate limiting"},
			"server error":       {files: "502", cluster: "200", fails: "status 502"},
			"source":             {files: "200", cluster: "200", source: "401", fails: "of source apps" + advice + " --source apps`"},
			"stack":              {files: "200", source: "200", stack: "401", fails: advice + " --source apps --stack shop`"},
		} {
			t.Run(scheme+" "+name, func(t *testing.T) {
				r := registryClient(RegistryOptions{})
				for secret := range strings.FieldsSeq(c.files) {
					r.creds.files = append(r.creds.files, writeFile(t, string(config(secret))))
				}
				r.UseLogins(func(string) ([]byte, error) { return config(c.cluster), nil })
				r.UseScopedLogins(func(_ string, user team.Scope) ([]byte, error) {
					if user.Stack != "" && c.stack != "" {
						return config(c.stack), nil
					}
					return config(c.source), nil
				})
				ctx, ref := runtime.PullAs(t.Context(), team.Scope{Source: "apps", Stack: "shop"}), host+"/hostile/image:1"
				_, pullErr := r.Platforms(ctx, ref)
				_, listErr := r.Tags(ctx, ref)
				want := strings.ReplaceAll(c.fails, "FILE", r.creds.files[0])
				for _, err := range []error{pullErr, listErr} {
					if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
						t.Errorf("got %v, want %q", err, want)
					}
				}
				if _, secret, err := r.ImageLogin(ctx, ref); want == "" && secret != "200" {
					t.Errorf("other programs get the login %q, %v", secret, err)
				}
			})
		}
	}
}
