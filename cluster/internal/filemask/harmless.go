package filemask

import (
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file separates secrets from the settings that only have similar names. If in doubt, a value is a secret.

var (
	camelHump = regexp.MustCompile(`([a-z0-9])([A-Z])`)
	// product matches the names of authentication servers, which prefix all their settings.
	product = regexp.MustCompile(`authelia|authentik|nextauth|tinyauth|oauth2[_-]proxy`)
	// plainName matches directives of web servers, and the fields of Kubernetes that refer to a secret or a label.
	plainName = regexp.MustCompile(`^(auth_(basic|request|request_set|type|name)|forward_auth|` +
		`(proxy|fastcgi|uwsgi|scgi)_(pass_header|pass_request_\w+|cache_key|cache_bypass)|proxy_pass_(reverse|match)|` +
		`\w*secret_(name|ref|key_ref)|\w*pull_secrets|\w*(topology|label|values|config_map)_key)$`)
	upstreamName = regexp.MustCompile(`^(proxy|fastcgi|uwsgi|scgi|grpc|memcached)_pass$`)
	// upstream matches the rest of such a directive. Other programs use proxy_pass for the password of a proxy.
	upstream = regexp.MustCompile(`^\s+("?(\w+://|unix:|/\S*\s)|[\w.-]+:\d+\b|[^\s=:;]+\s*;)`)
	// emptyValue matches a switch or an empty value that ends the line.
	emptyValue = regexp.MustCompile(`(?i)^(["']?(true|false|on|off|yes|no|null)["']?|""|''|\[\]|\{\})[;,]?\s*$`)
	// quotedVariable matches a quoted variable, as the whole value of a field in a mapping on one line.
	quotedVariable = regexp.MustCompile(`^"\$\{[A-Z_][A-Z0-9_]*\}"\s*[,}]`)
	// keyFile matches the path of a key or of a mounted secret.
	keyFile      = regexp.MustCompile(`^["']?([\w./$-]+\.(pem|key|crt)|/run/secrets/[\w.-]+)["']?(;|,?\s*$)`)
	locationName = regexp.MustCompile(`_(file|path|dir)$`)
	filePath     = regexp.MustCompile(`^["']?\.?/[\w./-]+["']?[;,]?\s*$`)
	portNumber   = regexp.MustCompile(`^:\d{2,5}([/;"'\s]|$)`)
)

// isSecretName reports whether a setting is named like a secret, in any style of joining words.
func isSecretName(name string) bool {
	isSensitive := func(name string) bool { return manifest.Sensitive("env." + product.ReplaceAllString(name, "")) }
	snake := snakeCase(name)
	return (isSensitive(strings.ToLower(name)) || isSensitive(snake)) && !plainName.MatchString(snake)
}

func snakeCase(name string) string {
	return strings.ToLower(camelHump.ReplaceAllString(name, "${1}_$2"))
}

// isHarmless reports whether the context of a name like a secret's shows that no secret follows it.
func isHarmless(before, name, separator, value string) bool {
	isCode := !manifest.Sensitive("env."+name) && !strings.ContainsAny(separator, ":=>") // as hasKey in a template
	name = snakeCase(name)
	isHost := strings.HasSuffix(before, "://") || strings.HasSuffix(before, "server ") || strings.HasSuffix(before, "proxy ")
	switch {
	case upstreamName.MatchString(name):
		return upstream.MatchString(separator + value)
	case isCode, isHost && portNumber.MatchString(separator+value):
		return true
	case strings.HasSuffix(before, "/") && strings.TrimSpace(separator) == "": // as in location /auth {
		return value == "" || value[0] == '{'
	case locationName.MatchString(name) && filePath.MatchString(value):
		return true
	}
	return emptyValue.MatchString(value) || quotedVariable.MatchString(value) || keyFile.MatchString(value)
}
