package extension

import (
	"crypto/tls"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// CheckRouteSecrets validates the certificates and user lists that the revision contains, once they
// are decrypted. The leader validates the others.
func (c *Converter) CheckRouteSecrets() {
	values, seen := maps.Clone(c.Out.SecretValues), map[string]bool{}
	// A client has only stand-ins for sealed variables.
	maps.DeleteFunc(values, func(_ string, value []byte) bool { return len(manifest.Placeholders(string(value))) > 0 })
	isNew := func(key string) bool {
		was := seen[key]
		seen[key] = true
		return !was
	}
	checkUsers := func(secret string, pos manifest.Pos, service string) {
		if file := values[secret]; len(file) > 0 && isNew(secret) {
			if _, err := manifest.ParseUsers(file); err != nil {
				c.Add(manifest.Error, "route", pos, service, "secret %s: %v", secret, err)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Out.AccessRules)) {
		checkUsers(c.Out.AccessRules[name].BasicAuth, c.Out.Origin("accessRules."+name), "")
	}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		for k := range s.Routes {
			r, pos := &s.Routes[k], c.Out.Origin(manifest.RouteField(s.Name, k))
			checkUsers(r.BasicAuth, pos, s.Name)
			chain, key := values[r.TLS.Certificate], values[r.TLS.Key]
			if len(chain) == 0 || len(key) == 0 || !isNew(r.Host) {
				continue
			}
			if err := checkCertificate(chain, key, r.Host); err != nil {
				c.Add(manifest.Error, "route", pos, s.Name,
					"certificate %s is invalid: %v; supply a PEM chain and its key", r.TLS.Certificate, err)
			}
		}
	}
}

func checkCertificate(chain, key []byte, host string) error {
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return err
	}
	return pair.Leaf.VerifyHostname(host)
}

// secret returns the real name of a top-level secret. The message omits the value, which may be
// the secret itself by mistake.
func (r *routeReader) secret(key, name string) string {
	for _, s := range r.c.Out.Secrets {
		if s.Key == name {
			return s.Name
		}
	}
	if secret, ok := r.c.LookupSecret(name); ok {
		return secret
	}
	r.refuse(key, "%s is not the name of a secret; declare one under the top-level secrets", key)
	return ""
}
