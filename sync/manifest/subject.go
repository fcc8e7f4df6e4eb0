package manifest

import "strings"

// SubjectRoute starts the [Problem.Subject] of a route that is declared, but has no backend.
const SubjectRoute = "route:"

// RouteSubject returns the [Problem.Subject] of such a route.
func RouteSubject(host, path string) string {
	return SubjectRoute + strings.ToLower(host) + strings.TrimSuffix(path, "/")
}

// RuleSecretPending is the warning that a pinned or suspended stack keeps the previous value of a secret.
const RuleSecretPending = "secret-pending"

// RuleNameLost is the warning that a service mentions a name which a commit has removed.
const RuleNameLost = "name-lost"

// RuleCallerDenied is the warning that a network policy has cut a service off from a name that it mentions.
const RuleCallerDenied = "caller-denied"
