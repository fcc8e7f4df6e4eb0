package compose

import (
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// queryAuth resolves the secrets of a Prometheus metric.
func (r *metricReader) queryAuth(server, token, ca string) manifest.QueryAuth {
	switch {
	case server == "" && token+ca != "":
		r.refuse("", "tokenSecret and caSecret apply only to prometheus; remove them")
	case ca != "" && strings.HasPrefix(server, "http:"):
		r.refuse("caSecret", "caSecret has no effect over plain HTTP; use an https:// URL")
	}
	return manifest.QueryAuth{Token: r.secretName("tokenSecret", token), CA: r.secretName("caSecret", ca)}
}

func (r *metricReader) secretName(key, secret string) string {
	declared, ok := r.c.project.Secrets[secret]
	switch {
	case secret == "":
		return ""
	case !ok: // the value is not quoted, because it may be the token itself
		r.refuse(key, "%s names an undefined secret; declare it under the top-level secrets", key)
		return ""
	case bool(declared.External):
		return declared.Name
	}
	return r.c.out.Name + "/" + secret
}
